"""What each client was told, counted and logged when its answer ends.

An HTTP status does not say it (W1). Stock git hears "too busy" and "no quorum" in answers with status 200, and a clone may
break off after a 200. So the code that writes such an answer notes its meaning in the request's ``RequestLogEntry``.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic
from typing import Literal

import structlog
from starlette.types import Scope

from api.problems import DETAIL_LENGTH_MAX, Problem, request_id_of
from node.common.counts import Histogram
from node.common.logs import Throttle

Told = Literal["ok", "refused", "failed", "unknown", "left"]
"""``refused``: the client's doing. ``failed``: ours. ``left``: the client hung up, or read too slowly."""

SLOW_S = 5.0
"""An answer that takes longer to begin is worth a warning."""

TIMED = frozenset({"clone", "push", "rest", "page"})
UNLOGGED = frozenset({"peer", "probe"})
"""Programs ask these all the time, and tell by themselves if they fail."""

_ABOUT = ("reason", "account", "repository", "transaction", "request_id", "alias")
_TRANSACTION = re.compile(r"/transactions/([^/?]+)")

log = structlog.get_logger(__name__)


@dataclass(slots=True)
class RequestLogEntry:
    """One request, as far as it is known. Only ``route`` and ``told`` become labels (W3)."""

    request_id: str
    route: str = "rest"
    began_at: float = 0.0
    answered_at: float = 0.0
    status: int = 0
    told: Told | None = None
    """``None``: the status says it."""
    reason: str = ""
    account: str = ""
    repository: str = ""
    transaction: str = ""
    alias: str = ""
    """The event under which an earlier release logged this ending (``node.common.log_aliases``)."""

    def tell(self, told: Told, reason: str = "") -> None:
        """The first word counts: a client that hangs up after a refusal was still refused."""
        if self.told is None:
            self.told, self.reason = told, reason[:DETAIL_LENGTH_MAX]

    def refuse(self, problem: Problem) -> None:
        """Any client can ask for a version that does not exist. That must not wake the operator."""
        kind = problem.kind
        self.transaction = problem.fields.get("transaction_id", self.transaction)
        ours = kind.status >= 500 and kind.slug != "version-not-reached"
        self.tell("failed" if ours else "refused", problem.detail or kind.title)

    def accept(self, location: str) -> None:
        """A 202 that points at a transaction says: the outcome is unknown."""
        if found := _TRANSACTION.match(location):
            self.transaction = found[1]
            self.tell("unknown")


def log_entry_of(scope: Scope) -> RequestLogEntry:
    """The edge gives each request one. A part that is served without it gets one that nobody reads."""
    log_entry: RequestLogEntry = scope.get("state", {}).get("log_entry") or RequestLogEntry(request_id_of(scope["headers"]))
    return log_entry


class RequestLog:
    """Counts and logs the requests of one node."""

    def __init__(self, *, debug: bool = False, link: Callable[[str, str], None] | None = None) -> None:
        """``link`` gets the transaction of a request, and its header ``traceparent``."""
        self._link = link
        self.told: Counter[tuple[str, str]] = Counter()
        """By route, and by what the client was told."""
        self.seconds: defaultdict[str, Histogram] = defaultdict(Histogram)
        self._debug = debug
        self._refusals = Throttle("request, info")
        self._failures = Throttle("request, warning")

    def end(self, log_entry: RequestLogEntry, scope: Scope) -> None:
        """The answer has ended, or never will."""
        status, route = log_entry.status, log_entry.route
        if status == 401 and all(name != b"authorization" for name, _ in scope["headers"]):
            return  # git begins with such a request
        told = log_entry.told or ("left" if not status else "ok" if status < 400 else "refused" if status < 500 else "failed")
        seconds = (log_entry.answered_at or monotonic()) - log_entry.began_at
        self.told[route, told] += 1
        if route in TIMED and log_entry.answered_at:
            self.seconds[route].add(seconds)
        if (self._debug or told != "ok" or seconds >= SLOW_S) and route not in UNLOGGED:
            self._log(log_entry, told, seconds)
        if self._link is not None and log_entry.transaction:
            given = [value for name, value in scope["headers"] if name == b"traceparent"]
            if len(given) == 1:
                self._link(log_entry.transaction, given[0].decode("latin-1"))

    def unread(self, problem: Problem) -> None:
        """The server refused a connection or a request before it knew what the client wanted."""
        log_entry = RequestLogEntry("", "unread", monotonic(), status=problem.kind.status)
        log_entry.refuse(problem)
        self.end(log_entry, {})

    def _log(self, log_entry: RequestLogEntry, told: Told, seconds: float) -> None:
        about = {name: said for name in _ABOUT if (said := getattr(log_entry, name))}
        line = {"route": log_entry.route, "told": told, "ms": round(1000 * seconds), "status": log_entry.status, **about}
        if told in ("failed", "unknown") or (seconds >= SLOW_S and told == "ok"):
            if self._failures.admits():
                log.warning("request", **line)
        elif told == "ok":
            log.debug("request", **line)
        elif self._refusals.admits():
            log.info("request", **line)
