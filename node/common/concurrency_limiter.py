"""Limits how many requests of one kind this node runs at once, in total and per repository. Further
requests wait in a queue.

The queue's length is limited too. Excess requests get ``Busy`` at once, and may retry. A queued
request waits for as long as the requests ahead of it keep ending, up to a limit. One repository may
use only a share of the running slots and of the queue, so a burst on one repository leaves room for
the others. While a repository is at its limit, its waiting requests do not block other
repositories.

A turn is the right to run one request. Clients share the node's turns, and those of each
repository, by the rule of ``fair_shares.py``. On a tie, the longest waiter wins. Unknown clients
may fill the queue.

No turn is held during client I/O. Packs are received before the turn
(``storage/git/receive/quarantine.py`` limits that separately), and answers are sent after the turn.
Uploads of large files are the exception, and have their own limiter.
"""

import asyncio
import math
import sys
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Self

from node.common.counts import Load
from node.common.fair_shares import FairShares
from node.common.ports.errors import Busy
from node.protocol.model.ids import RepoId
from node.protocol.model.reasons import Reason
from node.protocol.timing import Timing

LIMIT_S = Timing().limit_s
ANY = RepoId("")
"""The key of all requests to a limiter that does not tell repositories apart."""


@dataclass(slots=True, eq=False)
class _Waiter[Key]:
    key: Key
    client: str
    turn: asyncio.Future[None]


class ConcurrencyLimiter[Key = RepoId]:
    """Limits the concurrency of one kind of work.
    ``what`` names that work in refusals, such as "pushes" or "reads". ``Key`` identifies what
    has a share of its own, which is a repository unless ``each`` names something else."""

    def __init__(
        self,
        what: str,
        *,
        at_once: int,
        at_once_each: int,
        waiting: int,
        wait_s: float,
        limit_s: float = LIMIT_S,
        advances: Callable[[Key], bool] = lambda key: False,
        each: str = "repository",
        charged: Callable[[Key], str] = lambda key: "",
    ) -> None:
        """A repository may run ``at_once_each`` requests at once, and may fill half of the queue. A
        client may fill half of the node's queue, and half of a repository's queue. ``each`` names
        what is limited, if that is not a repository. ``charged`` says whose share a request
        without a client counts against.

        A request waits for ``wait_s`` while no request ahead of it ends, and for ``limit_s`` in
        all, if that is longer. ``advances`` is asked before a request gives up, and may confirm
        that the work ahead of it is only slow."""
        self._each = each
        self._what = what
        self._at_once = at_once
        self._at_once_each = min(at_once, at_once_each)
        self._waiting_max = waiting
        self._waiting_each = max(1, waiting // 2)
        self._wait_s = wait_s
        self._limit_s = max(wait_s, limit_s)
        self._advances = advances
        self._ended_at = -math.inf
        self._ended_at_by_key: dict[Key, float] = {}
        """When a request last ended, for each repository that has waiting requests."""
        self._charged = charged
        self._shares = FairShares(at_once)
        self._shares_by_key: dict[Key, FairShares] = {}
        self._waiters: deque[_Waiter[Key]] = deque()
        self._waiting_by_key: Counter[Key] = Counter()
        self._waiting_by_client: Counter[str] = Counter()
        self.refused = 0

    @classmethod
    def for_node(cls, what: str, *, at_once: int, wait_s: float) -> Self:
        """Returns a limiter for the key ``ANY``. Only ``connections_max`` bounds its queue."""
        return cls(
            what,
            at_once=at_once,
            at_once_each=at_once,
            waiting=sys.maxsize,
            wait_s=wait_s,
            limit_s=wait_s,
        )

    def __repr__(self) -> str:
        return (
            f"<Limiter {self._what}: {self._shares.used}/{self._at_once} run, "
            f"{len(self._waiters)} wait, {self.refused} refused>"
        )

    @property
    def load(self) -> Load:
        return Load(self._shares.used, len(self._waiters), self._at_once, self.refused)

    def check(self, key: Key, client: str = "") -> None:
        """Raises ``Busy`` if a request would be refused now, so that the caller can avoid reading
        the request's body."""
        if self.is_free(key, client):
            return
        if self._waiting_by_key[key] >= self._waiting_each:
            self._refuse(
                f"{self._at_once_each} {self._what} of this {self._each} are running and "
                f"{self._waiting_each} queued"
            )
        if client and self._waits_too_often(key, client):
            most = (
                f"at most {self._client_share} for one {self._each}, "
                f"and {self._waiting_each} in all"
            )
            self._refuse(f"too many {self._what} of {client} are waiting on this node ({most})")
        if len(self._waiters) >= self._waiting_max:
            self._refuse(
                f"{self._at_once} {self._what} are running on this node and "
                f"{self._waiting_max} queued"
            )

    @asynccontextmanager
    async def turn(self, key: Key, client: str = "", waited_s: float = 0.0) -> AsyncIterator[None]:
        """Wait for a turn, and hold it within the context. ``waited_s`` is how long the request has
        waited for earlier turns.

        Raises:
            Busy: at once if the queue is full, or when the queue has stood still for ``wait_s``, or
                after ``limit_s``.
        """
        await self.acquire(key, client, waited_s)
        try:
            yield
        finally:
            self.release(key, client)

    def is_free(self, key: Key, client: str = "") -> bool:
        client = client or self._charged(key)
        shares = self._shares_by_key.get(key)
        return (shares is None or shares.admits(client)) and self._shares.admits(client)

    def has_requests_of(self, client: str) -> bool:
        return bool(self._shares.held_by(client)) or client in self._waiting_by_client

    @property
    def _client_share(self) -> int:
        return max(1, self._waiting_each // 2)

    def _waits_too_often(self, key: Key, client: str) -> bool:
        waits = self._waiting_by_client[client]
        share = self._client_share
        if waits < share:
            return False
        here = sum(waiter.client == client for waiter in self._waiters if waiter.key == key)
        return here >= share or waits >= self._waiting_each

    async def acquire(self, key: Key, client: str, waited_s: float) -> None:
        """Like ``turn``, for a caller that calls ``release`` itself."""
        self.check(key, client)
        client = client or self._charged(key)
        if self.is_free(key, client):
            # Skipping the queue is fair here, because no waiting request may take this turn.
            self.enter(key, client)
            return
        waiter = _Waiter(key, client, asyncio.get_running_loop().create_future())
        self._waiters.append(waiter)
        self._waiting_by_key[key] += 1
        self._waiting_by_client[client] += 1
        now = asyncio.get_running_loop().time
        began_at = now() - waited_s
        advanced_at = now()
        try:
            while True:
                give_up_at = min(advanced_at + self._wait_s, began_at + self._limit_s)
                await asyncio.wait([waiter.turn], timeout=give_up_at - now())
                if waiter.turn.done():
                    return
                before = advanced_at
                advanced_at = now() if self._advances(key) else self._last_end(key)
                if advanced_at <= before or give_up_at == began_at + self._limit_s:
                    self._refuse(
                        f"waited {now() - began_at:.0f} s behind other {self._what} on this node",
                        Reason.WAITED_TOO_LONG,
                    )
        except BaseException:
            self._abandon(waiter)
            raise

    def _last_end(self, key: Key) -> float:
        """When a request last ended that was in the way of this repository's requests."""
        shares = self._shares_by_key.get(key)
        if shares and shares.used >= shares.size:
            return self._ended_at_by_key.get(key, -math.inf)
        return self._ended_at

    def _abandon(self, waiter: _Waiter[Key]) -> None:
        """Removes a waiter that gave up.
        If that waiter was just granted a turn, the turn passes to the next waiter."""
        if waiter.turn.done():
            self.release(waiter.key, waiter.client)
        else:
            self._dequeue(waiter)

    def enter(self, key: Key, client: str) -> None:
        """Takes a turn at once, even beyond the limits."""
        if key not in self._shares_by_key:
            self._shares_by_key[key] = FairShares(self._at_once_each)
        self._shares_by_key[key].take(client)
        self._shares.take(client)

    def release(self, key: Key, client: str) -> None:
        client = client or self._charged(key)
        self._shares.release(client)
        self._shares_by_key[key].release(client)
        if not self._shares_by_key[key].used:
            del self._shares_by_key[key]
        if self._waiters:
            self._ended_at = asyncio.get_running_loop().time()
            if key in self._waiting_by_key:
                self._ended_at_by_key[key] = self._ended_at
        while self._waiters:
            waiter = self._next()
            if waiter is None:
                break
            self._dequeue(waiter)
            self.enter(waiter.key, waiter.client)
            waiter.turn.set_result(None)

    def _next(self) -> _Waiter[Key] | None:
        """Returns the waiter that goes next, among those that may run."""
        shares = self._shares
        ranks = {each: shares.rank(each) for each in self._waiting_by_client if shares.admits(each)}
        lowest = min(ranks.values(), default=math.inf)
        found = None
        found_rank = math.inf
        for waiter in self._waiters:
            if found_rank == lowest:
                break
            rank = ranks.get(waiter.client, math.inf)
            if rank < found_rank and self.is_free(waiter.key, waiter.client):
                found = waiter
                found_rank = rank
        return found

    def _dequeue(self, waiter: _Waiter[Key]) -> None:
        self._waiters.remove(waiter)
        _decrement(self._waiting_by_key, waiter.key)
        _decrement(self._waiting_by_client, waiter.client)
        if waiter.key not in self._waiting_by_key:
            self._ended_at_by_key.pop(waiter.key, None)

    def _refuse(self, text: str, reason: Reason = Reason.OVERLOADED) -> None:
        self.refused += 1
        raise Busy(reason.worded(f"{text}; try again in a second"))


def owner_in(repository: RepoId) -> str:
    """Returns the owner under whom a repository was created."""
    return repository.partition("/")[0]


def _decrement[Name](counts: Counter[Name], name: Name) -> None:
    counts[name] -= 1
    if not counts[name]:
        del counts[name]
