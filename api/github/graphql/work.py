"""The work of one GraphQL request: the REST requests that it sends, and its limits.

Apart from lists of repositories and accounts, all data comes from REST requests (``internal.py``).
A query may therefore span repositories on different nodes, and it can do nothing that the caller
could not do over REST.
"""

import asyncio
import time
from dataclasses import dataclass
from typing import Any

import msgspec

from api.github.internal import call
from api.github.request import ApiRequest
from api.problems import KINDS

CALLS_MAX = 500
"""How many REST requests one query may send. A scan of repositories or accounts counts as 100."""
SCAN_CALLS = 100
COSTLY_CALLS_MAX = 200
"""How many of those requests may run git, for example to judge a merge."""
FIELDS_MAX = 50_000
BYTES_MAX = 32 * 1024**2
"""The limit on the REST responses and the answer together, as JSON."""
SLICE_S = 0.001
"""After so long, a query lets the event loop serve others."""
TIMEOUT_S = 30.0
"""After this time, a query ends. A write that has begun finishes, so that its outcome is known."""

_SHORTEN = "Request fewer fields or shorter lists."


@dataclass(eq=False)
class RestFailed(Exception):
    status: int
    message: str
    problem_type: str = ""


@dataclass(eq=False)
class LimitExceeded(Exception):
    """Ends the whole query, and not only a field."""

    message: str
    status: int = 422


def unresolved(kind: str, key: str) -> RestFailed:
    """Uses GitHub's words, which gh looks for."""
    return RestFailed(404, f"Could not resolve to a {kind} with the {key}.")


class Work:
    """Methods raise ``LimitExceeded``. Only one of them runs at a time."""

    def __init__(self, req: ApiRequest, query: str) -> None:
        self.req = req
        self.query = query
        self.writes = 0
        """How many writes have succeeded."""
        self._calls = 0
        self._costly_calls = 0
        self._fields = 0
        self._bytes = 0
        self._responses: dict[str, tuple[int, Any]] = {}
        self._now = asyncio.get_running_loop().time
        self._ends_at = self._now() + TIMEOUT_S
        self._slice_ends_at = 0.0
        self._cpu_s = time.process_time()

    async def read(self, path: str, *, costly: bool = False, **query: Any) -> Any:
        """Reads a path once, however many fields need it. Raises ``RestFailed``."""
        key = f"{path} {query}"
        if key not in self._responses:
            self._costly_calls += 1 if costly else 0
            if self._costly_calls > COSTLY_CALLS_MAX:
                raise LimitExceeded(
                    f"The query needs git more than {COSTLY_CALLS_MAX} times. {_SHORTEN}"
                )
            try:
                async with asyncio.timeout_at(self._ends_at):
                    self._responses[key] = await self._send("GET", path, **query)
            except TimeoutError:
                raise _too_slow() from None
        return _content_of(*self._responses[key])

    async def find(self, path: str, **query: Any) -> Any:
        """Like ``read``, but gives ``None`` if the resource is absent or the repository empty."""
        try:
            return await self.read(path, **query)
        except RestFailed as failed:
            # Only emptiness conflicts with a read.
            if failed.status != 404 and failed.problem_type != KINDS["conflict"].type:
                raise
            return None

    async def write(self, method: str, path: str, body: object = None) -> Any:
        """Later fields see the write. Raises ``RestFailed``."""
        self._responses.clear()
        return _content_of(*await self._send(method, path, body))

    async def _send(
        self, method: str, path: str, body: object = None, **query: Any
    ) -> tuple[int, Any]:
        self.spend(calls=1)
        await self.pause()
        if self._now() > self._ends_at:
            raise _too_slow()
        answer = await call(self.req, method, path, body, **query)
        if method != "GET" and answer.status_code < 400:
            self.writes += 1
        self.spend(size_bytes=len(answer.body))
        return answer.status_code, msgspec.json.decode(answer.body or b"null")

    def spend(self, *, calls: int = 0, fields: int = 0, size_bytes: int = 0) -> None:
        self._calls += calls
        self._fields += fields
        self._bytes += size_bytes
        if self._calls > CALLS_MAX or self._bytes > BYTES_MAX:
            raise LimitExceeded(
                f"The query needs more than {CALLS_MAX} lookups or {BYTES_MAX} bytes. Split it."
            )
        if self._fields > FIELDS_MAX:
            raise LimitExceeded(f"The answer has more than {FIELDS_MAX} fields. {_SHORTEN}")

    async def pause(self) -> None:
        """Lets others run if the query has had its slice."""
        if self._now() < self._slice_ends_at:
            return
        wait_s = self.charge()
        if self._now() + wait_s > self._ends_at and not self.writes:
            raise _too_slow()
        await asyncio.sleep(wait_s)
        self._slice_ends_at = self._now() + SLICE_S
        self._cpu_s = time.process_time()

    def charge(self) -> float:
        """Charges the client for the time since the last pause, and returns how long it must wait.
        That is the time of the whole process, which includes the query's threads. It also includes
        what others have used while the query waited for REST, so a query yields to a busy node."""
        before_s = self._cpu_s
        self._cpu_s = time.process_time()
        pacing = self.req.backend.pacing
        pacing.charge(self.req.client, self._cpu_s - before_s)
        return pacing.wait_s(self.req.client)


def _content_of(status: int, content: Any) -> Any:
    if status >= 400:
        message = f"{content['message']} {content.get('transaction_url', '')}".strip()
        raise RestFailed(status, message, content.get("documentation_url", ""))
    return content


def _too_slow() -> LimitExceeded:
    return LimitExceeded(f"The query took more than {TIMEOUT_S:g} s. {_SHORTEN}", 503)
