"""A memory budget for the parts of requests that must be buffered: lists of wants and haves, and
push commands.

Each request has its own limit, but five hundred large ones at once would still use too much memory.
So they share one budget:

- Small requests are not counted, so large requests cannot starve them. The connection limit bounds
  their total memory.
- A request that grows large waits until it can reserve its maximum size. It never waits a second
  time, so half-read requests cannot deadlock. Once the request is complete, it releases the unused
  part of its reservation.
- Clients share the budget by the rule of ``fair_shares.py``, with a reserve of one request.
- Identical requests share one copy. Concurrent clones of a repository with 20,000 tags cost 1 MB in
  total, not 1 MB each.

Limitation: two clients that send large requests very slowly can block all other large requests.
"""

import asyncio
from collections.abc import Hashable
from dataclasses import dataclass

from node.common.fair_shares import FairShares
from node.common.ports.errors import Busy

SMALL_BYTES = 64 * 1024
"""The size up to which a request is not counted: about 1,300 wants, or 600 ref updates."""

BYTES_MAX = 64 * 1024**2
AT_ONCE_MIN = 4
"""The budget always fits this many requests of the maximum size.
It grows if a larger maximum is configured."""

WAIT_S = 45.0
"""How long a request may wait for memory.
No keepalives are sent meanwhile, and proxies time out after 60 idle seconds."""


@dataclass(slots=True)
class _Copy:
    body: bytes
    size: int
    client: str
    """The client that is charged for the copy."""
    users: int = 0


@dataclass(slots=True, eq=False)
class _Waiter:
    client: str
    size: int
    granted: asyncio.Event


class Budget:
    """The memory that all large requests share."""

    def __init__(self, request_bytes_max: int, waiting_max: int) -> None:
        """``waiting_max`` limits the queue.
        The connection limit is not enough, as requests stay queued after a disconnect."""
        self._shares = FairShares(max(BYTES_MAX, AT_ONCE_MIN * request_bytes_max), reserve=1)
        self._waiting_max = waiting_max
        self._waiters: list[_Waiter] = []
        self._copies: dict[Hashable, _Copy] = {}

    @property
    def held(self) -> int:
        return self._shares.used

    def _busy(self) -> Busy:
        return Busy(
            f"too many large requests at this moment (they share {self._shares.size >> 20} MiB)"
        )

    async def reserve(self, size: int, client: str) -> None:
        """Reserves ``size`` bytes.
        Raises ``Busy`` at once if the queue is full, or after waiting for ``WAIT_S``."""
        waiter = _Waiter(client, size, asyncio.Event())
        self._waiters.append(waiter)
        self._grant()
        try:
            if len(self._waiters) > self._waiting_max:
                raise self._busy()
            async with asyncio.timeout(WAIT_S):
                await waiter.granted.wait()
        except BaseException as error:
            self._abandon(waiter)
            if isinstance(error, TimeoutError):
                raise self._busy() from None
            raise

    def release(self, size: int, client: str) -> None:
        self._shares.release(client, size)
        self._grant()

    def _grant(self) -> None:
        """Stops at the first request that does not fit, so that smaller ones cannot starve it."""
        while self._waiters:
            waiter = min(self._waiters, key=lambda each: self._shares.rank(each.client))
            if not self._shares.admits(waiter.client, waiter.size):
                return
            self._waiters.remove(waiter)
            self._shares.take(waiter.client, waiter.size)
            waiter.granted.set()

    def _abandon(self, waiter: _Waiter) -> None:
        if waiter.granted.is_set():
            self.release(waiter.size, waiter.client)
        else:
            self._waiters.remove(waiter)
            self._grant()

    def keep(self, key: Hashable, body: bytes, size: int, client: str) -> bytes:
        """Returns the shared body for ``key``, storing ``body`` if there is none.
        The last ``drop`` releases the ``size`` bytes that were reserved for it."""
        if key in self._copies:
            self.release(size, client)
        copy = self._copies.setdefault(key, _Copy(body, size, client))
        copy.users += 1
        return copy.body

    def drop(self, key: Hashable) -> None:
        copy = self._copies[key]
        copy.users -= 1
        if not copy.users:
            del self._copies[key]
            self.release(copy.size, copy.client)


class Share:
    """One request's share of the budget.
    As a context manager, it releases the whole share on exit."""

    def __init__(self, budget: Budget, bytes_max: int, client: str) -> None:
        """``bytes_max`` is the request's maximum size."""
        self._client = client
        self._budget = budget
        self._bytes_max = bytes_max
        self._size = 0
        self._held = 0
        self._key: Hashable = None

    def __enter__(self) -> Share:
        return self

    def __exit__(self, *_: object) -> None:
        self._hold(0)
        if self._key is not None:
            self._budget.drop(self._key)

    async def charge(self, size: int) -> None:
        """Adds ``size`` bytes to the request's total.
        Reserves memory if the total exceeds ``SMALL_BYTES``. Raises ``Busy``."""
        self._size += size
        if self._size > SMALL_BYTES and not self._held:
            await self._budget.reserve(self._bytes_max, self._client)
            self._held = self._bytes_max

    def complete(self) -> None:
        """Marks the request as complete, and releases the unused part of its reservation."""
        self._hold(self._size)

    def one_copy(self, key: Hashable, body: bytes) -> bytes:
        """Deduplicates a complete body.
        Returns the body of an earlier request with the same ``key``, or else ``body``."""
        if not self._held:
            return body
        size = self._held
        self._held = 0
        self._key = key
        return self._budget.keep(key, body, size, self._client)

    def _hold(self, size: int) -> None:
        if self._held > size:
            self._budget.release(self._held - size, self._client)
            self._held = size
