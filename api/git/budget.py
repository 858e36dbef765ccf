"""Memory for the parts of requests that are gathered before use: lists of wants and haves, and the commands of pushes.

Each request has its own bound, but five hundred large ones at once would still be too many. So all share one budget:

- A small request is not counted. The limit on connections bounds these, and large requests cannot keep them out.
- A request that grows large waits, in order of arrival, until there is room for the most that it may become. It never waits a
  second time, so half-read requests cannot block each other. It gives back the rest when it is complete.
- Equal requests keep one copy. A crowd that clones a repository with 20,000 tags costs 1 MB, not 1 MB for each client.

Not guaranteed: four clients that send large requests very slowly keep other large requests out.
"""

import asyncio
from collections.abc import Hashable
from dataclasses import dataclass

from node.ports.errors import Busy

SMALL_BYTES = 64 * 1024
"""Some 1,300 wants, or 600 ref updates."""

BYTES_MAX = 64 * 1024**2
AT_ONCE_MIN = 4
"""If the settings allow larger requests, the budget has room for this many of them."""

WAIT_S = 45.0
"""How long a request waits for room. It cannot be told anything yet, and proxies close after 60 silent seconds."""

_BUSY = "too many large requests at this moment"


@dataclass(slots=True)
class _Copy:
    body: bytes
    users: int = 0


class Budget:
    """The memory that all large requests share."""

    def __init__(self, request_bytes_max: int, waiting_max: int) -> None:
        """``waiting_max``: a request that waits does not notice that its client has gone, so connections do not bound them."""
        self.held = 0
        self._bytes_max = max(BYTES_MAX, AT_ONCE_MIN * request_bytes_max)
        self._places = waiting_max
        self._queue = asyncio.Lock()
        self._freed = asyncio.Event()
        self._copies: dict[Hashable, _Copy] = {}

    async def reserve(self, size: int) -> None:
        """Raises ``Busy``: at once if too many wait, or after ``WAIT_S``."""
        if not self._places:
            raise Busy(_BUSY)
        self._places -= 1
        try:
            async with asyncio.timeout(WAIT_S), self._queue:
                while self.held + size > self._bytes_max:
                    self._freed.clear()
                    await self._freed.wait()
                self.held += size
        except TimeoutError:
            raise Busy(_BUSY) from None
        finally:
            self._places += 1

    def give_back(self, size: int) -> None:
        self.held -= size
        self._freed.set()

    def keep(self, key: Hashable, body: bytes) -> bytes:
        """Takes over a body that is paid for. Returns the first one with this key, which is kept until the last ``drop``."""
        if key in self._copies:
            self.give_back(len(body))
        copy = self._copies.setdefault(key, _Copy(body))
        copy.users += 1
        return copy.body

    def drop(self, key: Hashable) -> None:
        copy = self._copies[key]
        copy.users -= 1
        if not copy.users:
            self.give_back(len(self._copies.pop(key).body))


class Share:
    """One request's part of the budget. A context manager: all is given back at its end."""

    def __init__(self, budget: Budget, bytes_max: int) -> None:
        """``bytes_max``: the most that the request may become."""
        self._budget = budget
        self._bytes_max = bytes_max
        self._size = 0
        self._held = 0
        self._key: Hashable = None

    def __enter__(self) -> "Share":
        return self

    def __exit__(self, *_: object) -> None:
        self._hold(0)
        if self._key is not None:
            self._budget.drop(self._key)

    async def take(self, size: int) -> None:
        """The request has grown by ``size``. Raises ``Busy``."""
        self._size += size
        if self._size > SMALL_BYTES and not self._held:
            await self._budget.reserve(self._bytes_max)
            self._held = self._bytes_max

    def complete(self) -> None:
        """The request grows no more."""
        self._hold(self._size)

    def one_copy(self, key: Hashable, body: bytes) -> bytes:
        """The complete request, or an earlier one with the same ``key`` to use in its place."""
        if not self._held:
            return body
        self._held, self._key = 0, key
        return self._budget.keep(key, body)

    def _hold(self, size: int) -> None:
        if self._held > size:
            self._budget.give_back(self._held - size)
            self._held = size
