"""The work of one GraphQL request: the REST requests that it sends, and its limits.

Apart from lists of repositories and accounts, all data comes from REST requests (``internal.py``).
A query may therefore span repositories on different nodes, and it can do nothing that the caller
could not do over REST.
"""

import asyncio
from dataclasses import dataclass
from typing import Any

import msgspec

from api.github.internal import call
from api.github.request import ApiRequest
from api.problems import KINDS, problem

CALLS_AT_ONCE = 2
CALLS_MAX = 500
"""How many REST requests one query may send. A scan of repositories or accounts counts as 100."""
SCAN_CALLS = 100
COSTLY_CALLS_MAX = 200
"""How many of those requests may run git, for example to judge a merge."""
FIELDS_MAX = 50_000
BYTES_MAX = 32 * 1024**2
"""The limit on the REST responses and the returned texts together."""
FIELDS_PER_TURN = 250
"""After so many fields, a query lets the event loop serve others."""
TIMEOUT_S = 30.0
"""After this time, a query starts no more REST requests.
Running requests finish, so that their outcome is known."""

_SHORTEN = "Request fewer fields or shorter lists."


@dataclass(eq=False)
class RestFailed(Exception):
    status: int
    message: str
    problem_type: str = ""


def unresolved(kind: str, key: str) -> RestFailed:
    """Uses GitHub's words, which gh looks for."""
    return RestFailed(404, f"Could not resolve to a {kind} with the {key}.")


class Work:
    def __init__(self, req: ApiRequest, query: str) -> None:
        self.req = req
        self.query = query
        self._calls = 0
        self._costly_calls = 0
        self._fields = 0
        self._bytes = 0
        self._ends_at = asyncio.get_running_loop().time() + TIMEOUT_S
        self._call_turns = asyncio.Semaphore(CALLS_AT_ONCE)
        self._reads: dict[str, asyncio.Task[Any]] = {}
        self._paused = asyncio.Lock()
        self._fields_at_pause = 0

    async def read(self, path: str, *, costly: bool = False, **query: Any) -> Any:
        """Reads a path once, however many fields need it. Raises ``RestFailed``."""
        key = f"{path} {query}"
        if key not in self._reads:
            self._costly_calls += 1 if costly else 0
            if costly and self._costly_calls > COSTLY_CALLS_MAX:
                raise problem(
                    "invalid-request",
                    f"The query needs git more than {COSTLY_CALLS_MAX} times. {_SHORTEN}",
                )
            self._reads[key] = asyncio.create_task(self._send("GET", path, **query))
        content = await asyncio.shield(self._reads[key])
        # Many fields may have waited for this response, and each is about to convert it.
        await self.pause()
        self.spend()
        return content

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
        await self.aclose()
        return await self._send(method, path, body)

    async def aclose(self) -> None:
        """Ends and forgets the reads."""
        tasks = list(self._reads.values())
        self._reads.clear()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _send(self, method: str, path: str, body: object = None, **query: Any) -> Any:
        async with self._call_turns:
            if asyncio.get_running_loop().time() > self._ends_at:
                raise problem("busy", f"The query took more than {TIMEOUT_S:g} s. {_SHORTEN}")
            self.spend(calls=1)
            answer = await call(self.req, method, path, body, **query)
        self.spend(size_bytes=len(answer.body))
        content = msgspec.json.decode(answer.body or b"null")
        if answer.status_code >= 400:
            message = f"{content['message']} {content.get('transaction_url', '')}".strip()
            raise RestFailed(answer.status_code, message, content.get("documentation_url", ""))
        return content

    def spend(self, *, calls: int = 0, fields: int = 0, size_bytes: int = 0) -> None:
        """Raises ``Problem`` if a limit is exceeded, now or earlier."""
        self._calls += calls
        self._fields += fields
        self._bytes += size_bytes
        if self._calls > CALLS_MAX or self._bytes > BYTES_MAX:
            raise problem(
                "invalid-request",
                f"The query needs more than {CALLS_MAX} lookups or {BYTES_MAX} bytes. Split it.",
            )
        if self._fields > FIELDS_MAX:
            raise problem(
                "invalid-request", f"The answer has more than {FIELDS_MAX} fields. {_SHORTEN}"
            )

    async def pause(self) -> None:
        """Lets others run if the query has had its turn.
        Its tasks resume one by one, because many of them wake on the same response."""
        if self._paused.locked() or self._fields - self._fields_at_pause >= FIELDS_PER_TURN:
            async with self._paused:
                await asyncio.sleep(0)
                self._fields_at_pause = self._fields
