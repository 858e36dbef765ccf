"""Schedules a node's fetches: identical requests share one answer, and each answer waits for its
turn to run git.

A limited number of ``git upload-pack`` processes run at once. Clients share them by the rule of
``fair_shares.py``, and ties go to the one that has waited longest. Waiting clients are told how
many fetches are ahead. Identical requests for the same version share a ``SharedAnswer``, so 48
clones by a CI system cost as much as one. Most requests are never repeated, so an answer is cached
for a while only if it was requested twice.

This module checks neither read access nor freshness. Both are checked earlier, for each request.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Hashable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from operator import itemgetter

from cachetools import FIFOCache

from node.common.counts import Load
from node.common.fair_shares import FairShares
from node.common.ports.errors import Busy
from node.common.ports.objects import ObjectStore
from node.common.ports.system import Clock
from node.common.tasks import cancel_all
from node.service.read.shared_answer import (
    PACE_BYTES_PER_S,
    QUICK_BYTES_PER_S,
    AnswerReader,
    SharedAnswer,
)

WAIT_S = 3600.0
"""The longest a fetch waits for its turn.
``connections_max`` bounds the number of waiting fetches."""

KEEP_S = 60.0
"""How long to cache an answer that was requested twice, and how long to remember a request."""

KEPT_MAX = 256
"""The maximum number of cached answers.
Each cached answer keeps its beginning and its end in memory."""

STORED_BYTES_MAX = 1024**3
"""The maximum total size of all answers in the spool."""
ALONE_BYTES_MAX = 64 * 1024**2
"""The spool limit for a single-reader answer.
Above it, the oldest bytes are discarded and git waits for the reader."""

STRICTER_S = 30.0
"""A slow reader blocks git, and thereby the queued fetches. The minimum reading speed therefore
rises by ``PACE_BYTES_PER_S`` for every ``STRICTER_S`` that a queued fetch waits. The slowest reader
is dropped first, which resets the minimum speed."""

POSITIONS_S = 1.0
"""How long queue positions are cached.
Hundreds of readers may each ask for their position every few seconds."""

REMEMBERED_MAX = 1024
"""The maximum number of entries in the table of request times."""


@dataclass(slots=True, eq=False)
class _WaitingAnswer:
    answer: SharedAnswer
    turn: asyncio.Future[str]
    """Resolves to the client that is charged for this turn."""
    since: float


class FetchSlots:
    """Limits how many answers are produced at once.
    A shared answer is charged to the requester with the fewest turns."""

    def __init__(self, at_once: int, clock: Clock) -> None:
        self._shares = FairShares(at_once)
        self._refused = 0
        self._clock = clock
        self._waiting: list[_WaitingAnswer] = []
        """The answers that are waiting for a turn, in order of arrival."""
        self._dropped_at = 0.0
        """When a slow reader was last dropped."""
        self._positions: dict[SharedAnswer, int] = {}
        self._positions_until = 0.0

    @property
    def load(self) -> Load:
        return Load(self._shares.used, len(self._waiting), self._shares.size, self._refused)

    def before(self, answer: SharedAnswer) -> int | None:
        """Returns how many answers are ahead in the queue, or ``None`` if it is not queued.
        Positions are cached briefly."""
        now = self._clock.now()
        if now >= self._positions_until:
            self._positions = {
                waiter.answer: place for place, (_, waiter) in enumerate(self._order())
            }
            self._positions_until = now + POSITIONS_S
        return self._positions.get(answer)

    def joined(self, client: str) -> None:
        """Called when a client joins an answer, which may then be entitled to the reserve."""
        if self._waiting and self._shares.admits(client):
            self._grant()

    def held_up(self, answer: SharedAnswer) -> None:
        """Drops the answer's slow readers if other answers are queued. Called while git is blocked
        by readers and still occupies a turn."""
        if not self._waiting:
            return
        now = self._clock.now()
        waited_s = now - max(self._waiting[0].since, self._dropped_at)
        required_bytes_per_s = PACE_BYTES_PER_S * (1 + waited_s / STRICTER_S)
        if answer.drop_slow_readers(min(required_bytes_per_s, QUICK_BYTES_PER_S)):
            self._dropped_at = now

    @asynccontextmanager
    async def turn(self, answer: SharedAnswer) -> AsyncIterator[None]:
        """Raises ``Busy`` if no turn comes within ``WAIT_S``."""
        client = await self._acquire(answer)
        try:
            yield
        finally:
            self._release(client)

    def _order(self) -> list[tuple[str, _WaitingAnswer]]:
        """Returns the order in which waiters would be served if no other turn were released."""
        ahead = Counter[str]()

        def rank(client: str) -> float:
            return self._shares.rank(client) + ahead[client]

        ranked = []
        for waiter in self._waiting:
            client = _lightest(waiter.answer, rank)
            ranked.append((rank(client), client, waiter))
            ahead[client] += 1
        return [(client, waiter) for _, client, waiter in sorted(ranked, key=itemgetter(0))]

    async def _acquire(self, answer: SharedAnswer) -> str:
        client = _lightest(answer, self._shares.rank)
        if self._shares.admits(client):
            self._shares.take(client)
            return client

        turn: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        waiter = _WaitingAnswer(answer, turn, self._clock.now())
        self._waiting.append(waiter)
        try:
            async with asyncio.timeout(WAIT_S):
                return await turn
        except BaseException as error:
            if turn.done() and not turn.cancelled():
                self._release(turn.result())  # the turn was granted just as the wait ended
            else:
                self._waiting.remove(waiter)
            if isinstance(error, TimeoutError):
                self._refused += 1
                raise Busy(
                    f"the fetch did not start within {WAIT_S / 60:.0f} minutes; try again later"
                ) from error
            raise
        finally:
            self._positions.pop(answer, None)

    def _release(self, client: str) -> None:
        self._shares.release(client)
        self._grant()

    def _grant(self) -> None:
        """Passes the free turns to the next waiters.
        Skips cancelled waiters, which remove themselves from the queue."""
        for client, waiter in self._order():
            if not waiter.turn.done() and self._shares.admits(client):
                self._waiting.remove(waiter)
                self._shares.take(client)
                waiter.turn.set_result(client)


def _lightest(answer: SharedAnswer, rank: Callable[[str], float]) -> str:
    """Among the answer's clients, returns the one that holds the fewest turns."""
    return min(answer.clients, key=rank, default="")


class Fetches:
    """The shared answers of one node."""

    def __init__(
        self, turns_max: int, clock: Clock, store: ObjectStore, free_bytes_min: int
    ) -> None:
        self._turns = FetchSlots(turns_max, clock)
        self._clock = clock
        self._store = store
        self._free_bytes_min = free_bytes_min
        self._answers: dict[Hashable, SharedAnswer] = {}
        """The latest answer to each request. New readers may join an answer while it is open."""
        self._alive: dict[SharedAnswer, asyncio.Task[None] | None] = {}
        """Every answer that is being produced, read or cached, with the task that produces it."""
        self._kept: OrderedDict[SharedAnswer, asyncio.TimerHandle] = OrderedDict()
        """Complete answers without readers, in order of expiry."""
        self._requested_at = FIFOCache[Hashable, float](REMEMBERED_MAX)
        """When each request was last made."""

    def __repr__(self) -> str:
        return f"<Fetches {len(self._alive)} answers, {len(self._kept)} of them kept>"

    @property
    def load(self) -> Load:
        return self._turns.load

    def fetch(
        self,
        key: Hashable,
        make: Callable[[], AsyncGenerator[bytes]],
        doubt: Callable[[str], None] = lambda sign: None,
        client: str = "",
        ready: Callable[[], Awaitable[None]] | None = None,
    ) -> AnswerReader:
        """Returns a reader of the answer for ``key``. If no such answer is available, ``make``
        produces it. Because git copies some data unchecked, even a successful answer may be
        corrupt; the ``doubt`` callback reports such a suspicion. ``client`` identifies the caller
        (see ``fair_shares.py``). ``ready`` is awaited before the answer is queued."""
        answer = self._answers.get(key)
        lately = self._clock.now() - self._requested_at.get(key, -KEEP_S) < KEEP_S
        if lately and (answer is None or not answer.readers):
            doubt("a client repeated its request")

        if answer is None or not answer.open:
            answer = SharedAnswer(key, self._store.spool(), self._clock, self._turns.before)
            self._answers[key] = answer
            answer.shared = lately
            self._alive[answer] = asyncio.create_task(self._make(answer, make, ready))

        answer.clients.add(client)
        self._turns.joined(client)
        timer = self._kept.pop(answer, None)
        if timer is not None:
            timer.cancel()
        self._requested_at[key] = self._clock.now()
        hung_up = partial(doubt, "a client hung up in the middle of an answer")
        return AnswerReader(answer, self._clock, self._left, hung_up)

    async def close(self) -> None:
        """Called after the front end has stopped, when no readers are left."""
        tasks = [task for task in self._alive.values() if task is not None]
        await cancel_all(tasks)
        for answer in list(self._alive):
            self._drop(answer)

    async def _make(
        self,
        answer: SharedAnswer,
        make: Callable[[], AsyncGenerator[bytes]],
        ready: Callable[[], Awaitable[None]] | None,
    ) -> None:
        try:
            if ready is not None:
                await ready()
            async with self._turns.turn(answer), aclosing(make()) as pieces:
                await answer.make(pieces, self._may_store, self._turns.held_up)
        except Exception as error:
            answer.fail(error)  # each reader will raise this error
        except asyncio.CancelledError:
            answer.fail(Busy("this node is stopping"))
            raise
        finally:
            self._alive[answer] = None
            self._left(answer)

    def _left(self, answer: SharedAnswer) -> None:
        """Called when a reader leaves or git ends.
        An answer without readers is cancelled, kept or dropped."""
        if answer.readers or answer not in self._alive:
            return
        if (task := self._alive[answer]) is not None:
            if not answer.ended:
                answer.open = False
                task.cancel()
        elif answer.open and answer.shared:
            self._kept[answer] = asyncio.get_running_loop().call_later(KEEP_S, self._drop, answer)
            if len(self._kept) > KEPT_MAX:
                self._drop(next(iter(self._kept)))
        else:
            self._drop(answer)

    def _drop(self, answer: SharedAnswer) -> None:
        timer = self._kept.pop(answer, None)
        if timer is not None:
            timer.cancel()
        self._alive.pop(answer, None)
        if self._answers.get(answer.key) is answer:
            del self._answers[answer.key]
        answer.close()

    def _may_store(self, answer: SharedAnswer, size: int) -> bool:
        """Whether ``size`` more bytes fit in the spool. To make room, this method drops answers
        that have no readers. If that is not enough, it drops answers whose readers are all too
        slow."""
        spare_bytes = self._store.free_bytes() - self._free_bytes_min
        if spare_bytes < size:
            return False
        if not answer.shared and answer.stored + size > ALONE_BYTES_MAX:
            return False

        while self._stored + size > STORED_BYTES_MAX:
            if self._kept:
                self._drop(next(iter(self._kept)))
            elif stalled := self._stalled_besides(answer):
                stalled.drop_slow_readers()
            else:
                return False
        return True

    def _stalled_besides(self, answer: SharedAnswer) -> SharedAnswer | None:
        for other in self._alive:
            if other.stalled and other is not answer:
                return other
        return None

    @property
    def _stored(self) -> int:
        """The number of bytes in the spool.
        Closed answers without readers are excluded, as they are about to be freed."""
        return sum(each.stored for each in self._alive if each.open or each.readers)
