"""Counts and logs the result of each request when its response ends.

The HTTP status does not identify the result (W1): stock git receives "too busy" and "no quorum"
with status 200, and a clone may fail after a 200. So the code that writes such a response records
the real result in the request's ``RequestLogEntry``.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from time import monotonic
from typing import Literal

import structlog
from starlette.types import Scope

from api.problems import DETAIL_LENGTH_MAX, Problem, request_id_of
from node.common.counts import Histogram
from node.common.logs import Throttle

RequestResult = Literal["ok", "refused", "failed", "unknown", "left"]
"""``refused`` is a client error, and ``failed`` a server error.
``left`` means the client disconnected or read too slowly."""

ReadKind = Literal["refs", "negotiation", "clone", "fetch", "bundle", "archive", "unknown"]
"""What a git client asked for. It is ``unknown`` until the body of the request has been parsed.

A ``fetch`` names commits that the client has, and a ``clone`` names none, so a partial clone's
request for missing files is a ``clone`` too. A ``bundle`` has most of a clone, and the rest follows
as a ``fetch``. A ``negotiation`` asks for no content."""

SLOW_S = 5.0
"""A warning is logged if a response takes longer than this to start."""

TIMED = frozenset({"clone", "push", "rest", "page"})
UNLOGGED = frozenset({"peer", "probe"})
"""Routes that are not logged, because their callers are programs that poll constantly and report
any failure themselves."""

TOKEN_HEADERS = ("private-token", "job-token", "deploy-token")
"""The headers in which GitLab's tools send a token."""

_CREDENTIALS = frozenset(name.encode() for name in ("authorization", *TOKEN_HEADERS))
_ABOUT = ("reason", "account", "repository", "transaction", "request_id")
_WITHOUT_CONTENT = ("refs", "negotiation", "unknown")
_TRANSACTION = re.compile(r"/transactions/([^/?]+)")

log = structlog.get_logger(__name__)


@dataclass(slots=True)
class RequestLogEntry:
    """One request's log fields.
    Only ``route`` and ``result`` are metric labels, as they have few possible values (W3)."""

    request_id: str
    route: str = "rest"
    began_at: float = 0.0
    answered_at: float = 0.0
    status: int = 0
    result: RequestResult | None = None
    """The result of the request, or ``None`` to derive it from the status."""
    reason: str = ""
    account: str = ""
    repository: str = ""
    transaction: str = ""
    sign_in_failed: bool = False
    """Whether a form of the web UI had a wrong credential.
    Everywhere else, status 401 shows a failed sign-in."""
    access: dict[str, object] = field(default_factory=dict)
    """The fields of the ``access`` event, if the request is a read that must be logged."""
    token_warning: str = ""
    """If set, the response gets it as a header."""
    sent_bytes: int = 0
    """How much of a streamed response has been handed to the connection."""

    def classify(self, kind: ReadKind, **details: object) -> None:
        """Logs the ``access`` event of a request whose kind was unknown.
        Call it before any content is sent."""
        if self.access.get("kind") == "unknown":
            self.access |= {"kind": kind, **details}
            log.info("access", **self.access)

    def record(self, result: RequestResult, reason: str = "") -> None:
        """Records the result, unless it is already set.
        So a disconnect after a refusal still counts as a refusal."""
        if self.result is None:
            self.result = result
            self.reason = reason[:DETAIL_LENGTH_MAX]

    def refuse(self, problem: Problem) -> None:
        """Records a problem. ``version-not-reached`` counts as a client error.
        Otherwise any client could trigger an alert."""
        kind = problem.kind
        self.transaction = problem.fields.get("transaction_id", self.transaction)
        ours = kind.status >= 500 and kind.slug != "version-not-reached"
        self.record("failed" if ours else "refused", problem.detail or kind.title)

    def accept(self, location: str) -> None:
        """Handles a 202 response.
        If its ``Location`` refers to a transaction, records that the outcome is unknown."""
        if found := _TRANSACTION.match(location):
            self.transaction = found[1]
            self.record("unknown")


def log_entry_of(scope: Scope) -> RequestLogEntry:
    """Returns the entry that ``RequestMiddleware`` attached to the request, or a throwaway one if
    there is none."""
    log_entry: RequestLogEntry | None = scope.get("state", {}).get("log_entry")
    return log_entry or RequestLogEntry(request_id_of(scope["headers"]))


def client_address(scope: Scope) -> str:
    """Returns the client's IP address, even behind a trusted proxy or another node."""
    return str(scope["client"][0]) if scope.get("client") else ""


class RequestLog:
    """Counts and logs the requests of one node."""

    def __init__(
        self, *, debug: bool = False, link: Callable[[str, str], None] | None = None
    ) -> None:
        """``link`` is called with a request's transaction ID and its ``traceparent`` header."""
        self._link = link
        self.counts: Counter[tuple[str, str]] = Counter()
        """The number of requests, by route and result."""
        self.seconds: defaultdict[str, Histogram] = defaultdict(Histogram)
        self._debug = debug
        self._refusals = Throttle("request, info")
        self._failures = Throttle("request, warning")
        self._sign_ins = Throttle("sign-in failed")

    def end(self, log_entry: RequestLogEntry, scope: Scope) -> None:
        """Counts and logs a request whose response has ended or was abandoned."""
        status = log_entry.status
        route = log_entry.route
        log_entry.classify("unknown")
        if status == 401 and all(name not in _CREDENTIALS for name, _ in scope["headers"]):
            return  # git always tries without credentials first
        if (status == 401 or log_entry.sign_in_failed) and route != "peer":
            self.sign_in_failed(client_address(scope), route=route, **_about(log_entry))

        result = log_entry.result or _result_of(status)
        has_content = log_entry.access.get("kind") not in _WITHOUT_CONTENT
        if log_entry.access and log_entry.sent_bytes and has_content:
            log.info("download", **log_entry.access, sent_bytes=log_entry.sent_bytes, told=result)

        seconds = (log_entry.answered_at or monotonic()) - log_entry.began_at
        self.counts[route, result] += 1
        if route in TIMED and log_entry.answered_at:
            self.seconds[route].add(seconds)
        is_notable = self._debug or result != "ok" or seconds >= SLOW_S
        if is_notable and route not in UNLOGGED:
            self._log(log_entry, result, seconds, client_address(scope))

        if self._link is not None and log_entry.transaction:
            given = [value for name, value in scope["headers"] if name == b"traceparent"]
            if len(given) == 1:
                self._link(log_entry.transaction, given[0].decode("latin-1"))

    def sign_in_failed(self, address: str, **about: str) -> None:
        """Logs a refused credential.
        The event has its own rate limit, so that other refusals cannot crowd it out."""
        if self._sign_ins.admits():
            log.info("sign-in failed", address=address, **about)

    def unread(self, problem: Problem, client: tuple[str, int] | None) -> None:
        """Records a connection or request that the server rejected before routing it."""
        log_entry = RequestLogEntry("", "unread", monotonic(), status=problem.kind.status)
        log_entry.refuse(problem)
        self.end(log_entry, {"client": client})

    def _log(
        self, log_entry: RequestLogEntry, result: RequestResult, seconds: float, address: str
    ) -> None:
        about = _about(log_entry) | ({"address": address} if address else {})
        line = {
            "route": log_entry.route,
            "told": result,
            "ms": round(1000 * seconds),
            "status": log_entry.status,
            **about,
        }
        if result in ("failed", "unknown") or (seconds >= SLOW_S and result == "ok"):
            if self._failures.admits():
                log.warning("request", **line)
        elif result == "ok":
            log.debug("request", **line)
        elif self._refusals.admits():
            log.info("request", **line)


def _result_of(status: int) -> RequestResult:
    if not status:
        return "left"
    if status < 400:
        return "ok"
    return "refused" if status < 500 else "failed"


def _about(log_entry: RequestLogEntry) -> dict[str, str]:
    return {name: said for name in _ABOUT if (said := getattr(log_entry, name))}
