"""Fetches of one node: who asks the same gets the same answer, and who has to wait, waits.

So many ``git upload-pack`` run at once. The next turn goes to the client that holds the fewest, and of those to who has waited
longest; all who wait hear how many are before them. Forty-eight clones of a CI system cost one: requests that ask the same of
the same version share a ``SharedAnswer``. What was asked for twice is kept for a while, for whoever comes next; most requests
never come again.

Nothing is decided here about who may read, or how fresh an answer is: that was asked before, for each request by itself.
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Hashable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from operator import itemgetter

from node.latest import Latest
from node.ports.errors import Busy
from node.ports.objects import ObjectStore
from node.ports.surroundings import Clock
from node.service.shared_answer import PACE_BYTES_PER_S, QUICK_BYTES_PER_S, AnswerReader, SharedAnswer

WAIT_S = 3600.0
"""How long a fetch waits for its turn at most. Connections are bounded (``connections_max``), so those who wait are."""

KEEP_S = 60.0
"""How long an answer that was asked for twice is kept for the next one, and how long it is remembered what was asked for."""

KEPT_MAX = 256
"""Each has its first piece and its last part in memory."""

STORED_BYTES_MAX = 1024**3
"""All answers together, in the spool."""
ALONE_BYTES_MAX = 64 * 1024**2
"""An answer that only one reader wants. Beyond, its beginning is let go, and it flows as fast as it is read."""

STRICTER_S = 30.0
"""A git that waits for its reader keeps its turn. For every such time that another fetch has waited for one, readers have to be
quicker by ``PACE_BYTES_PER_S``. The slowest goes first, then the time begins anew."""

PLACES_S = 1.0
"""How long it is valid who waits before whom. Hundreds ask every few seconds."""

REMEMBERED_MAX = 1024
"""Requests of which it is remembered when they were made."""


@dataclass(slots=True, eq=False)
class _WaitingAnswer:
    answer: SharedAnswer
    turn: "asyncio.Future[str]"
    """Brings whose turn it is."""
    since: float


class Turns:
    """So many at once. An answer that several clients wait for has the turn of the one who holds the fewest."""

    def __init__(self, at_once: int, clock: Clock) -> None:
        self._free = at_once
        self._clock = clock
        self._held: Counter[str] = Counter()
        """By client."""
        self._waiting: list[_WaitingAnswer] = []
        """In the order in which they came."""
        self._dropped_at = 0.0
        """When a reader had to give way last."""
        self._places: dict[SharedAnswer, int] = {}
        self._places_until = 0.0

    def before(self, answer: SharedAnswer) -> int | None:
        """How many wait before it, or did a moment ago; ``None`` if it does not wait."""
        now = self._clock.now()
        if now >= self._places_until:
            self._places = {waiter.answer: place for place, (_, waiter) in enumerate(self._order())}
            self._places_until = now + PLACES_S
        return self._places.get(answer)

    def held_up(self, answer: SharedAnswer) -> None:
        """Its git waits for its readers, and keeps its turn. If others wait for one, those who read too slowly give way."""
        if not self._waiting:
            return
        now = self._clock.now()
        waited_s = now - max(self._waiting[0].since, self._dropped_at)
        if answer.let_go_of_slow(min(PACE_BYTES_PER_S * (1 + waited_s / STRICTER_S), QUICK_BYTES_PER_S)):
            self._dropped_at = now

    @asynccontextmanager
    async def turn(self, answer: SharedAnswer) -> AsyncIterator[None]:
        """Raises ``Busy`` when none has come for very long."""
        client = await self._take(answer)
        try:
            yield
        finally:
            self._give_back(client)

    def _order(self) -> list[tuple[str, _WaitingAnswer]]:
        """Who gets the next turns, if no other is given back."""
        held, ranked = self._held.copy(), []
        for waiter in self._waiting:
            client = _lightest(waiter.answer, held)
            ranked.append((held[client], client, waiter))
            held[client] += 1
        return [(client, waiter) for _, client, waiter in sorted(ranked, key=itemgetter(0))]

    async def _take(self, answer: SharedAnswer) -> str:
        if self._free:
            self._free -= 1
            client = _lightest(answer, self._held)
            self._held[client] += 1
            return client
        turn: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        waiter = _WaitingAnswer(answer, turn, self._clock.now())
        self._waiting.append(waiter)
        try:
            async with asyncio.timeout(WAIT_S):
                return await turn
        except BaseException as error:
            if turn.done() and not turn.cancelled():
                self._give_back(turn.result())  # it came at this very moment
            else:
                self._waiting.remove(waiter)
            if isinstance(error, TimeoutError):
                raise Busy(f"no turn came free within {WAIT_S / 60:.0f} minutes; try again later") from error
            raise
        finally:
            self._places.pop(answer, None)

    def _give_back(self, client: str) -> None:
        """To the next who still waits; one who was cancelled just now removes himself."""
        order = self._order()
        self._held -= Counter([client])  # only now, as in ``gates.py``
        for following, waiter in order:
            if not waiter.turn.done():
                self._waiting.remove(waiter)
                self._held[following] += 1
                waiter.turn.set_result(following)
                return
        self._free += 1


def _lightest(answer: SharedAnswer, held: Counter[str]) -> str:
    """Of those who asked for it."""
    return min(answer.clients, key=held.__getitem__, default="")


class Fetches:
    """One node's."""

    def __init__(self, turns_max: int, clock: Clock, store: ObjectStore, free_bytes_min: int) -> None:
        self._turns = Turns(turns_max, clock)
        self._clock = clock
        self._store = store
        self._free_bytes_min = free_bytes_min
        self._answers: dict[Hashable, SharedAnswer] = {}
        """The latest to each request; one that is open may be joined."""
        self._alive: dict[SharedAnswer, asyncio.Task[None] | None] = {}
        """All that are made, read or kept; with the task that makes it."""
        self._kept: OrderedDict[SharedAnswer, asyncio.TimerHandle] = OrderedDict()
        """Whole, and nobody reads them now; those that will go first come first."""
        self._asked = Latest[Hashable, float](REMEMBERED_MAX)
        """When it was asked for last."""

    def __repr__(self) -> str:
        return f"<Fetches {len(self._alive)} answers, {len(self._kept)} of them kept>"

    def fetch(
        self,
        key: Hashable,
        make: Callable[[], AsyncGenerator[bytes, None]],
        doubt: Callable[[str], None] = lambda sign: None,
        client: str = "",
        ready: Callable[[], Awaitable[None]] | None = None,
    ) -> AnswerReader:
        """The answer that ``make`` brings, or has brought to somebody with the same ``key``. ``doubt`` is told what may be a
        sign that an answer was broken though git saw nothing: it copies what it does not need to understand. ``client`` as in
        ``gates.py``. ``ready`` is awaited before there is a turn for it."""
        answer = self._answers.get(key)
        lately = self._clock.now() - self._asked.get(key, -KEEP_S) < KEEP_S
        if lately and (answer is None or not answer.readers):
            doubt("a client asked for the same again")
        if answer is None or not answer.open:
            answer = self._answers[key] = SharedAnswer(key, self._store.spool(), self._clock, self._turns.before)
            answer.shared = lately
            self._alive[answer] = asyncio.create_task(self._make(answer, make, ready))
        answer.clients.add(client)
        if (timer := self._kept.pop(answer, None)) is not None:
            timer.cancel()
        self._asked[key] = self._clock.now()
        return AnswerReader(answer, self._clock, self._left, partial(doubt, "a client hung up in the middle of an answer"))

    async def close(self) -> None:
        """When the front end has ended: nobody reads any more."""
        tasks = [task for task in self._alive.values() if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for answer in list(self._alive):
            self._drop(answer)

    async def _make(
        self,
        answer: SharedAnswer,
        make: Callable[[], AsyncGenerator[bytes, None]],
        ready: Callable[[], Awaitable[None]] | None,
    ) -> None:
        try:
            if ready is not None:
                await ready()
            async with self._turns.turn(answer), aclosing(make()) as pieces:
                await answer.make(pieces, self._may_store, self._turns.held_up)
        except Exception as error:
            answer.fail(error)  # its readers raise it
        except asyncio.CancelledError:
            answer.fail(Busy("this node is stopping"))
            raise
        finally:
            self._alive[answer] = None
            self._left(answer)

    def _left(self, answer: SharedAnswer) -> None:
        """A reader has gone, or git has: is this answer of use to anybody?"""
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
        if (timer := self._kept.pop(answer, None)) is not None:
            timer.cancel()
        self._alive.pop(answer, None)
        if self._answers.get(answer.key) is answer:
            del self._answers[answer.key]
        answer.close()

    def _may_store(self, answer: SharedAnswer, size: int) -> bool:
        """Whether so many bytes more may go to the spool; answers that nobody reads make room, then those that nobody reads at
        the pace."""
        spare_bytes = self._store.free_bytes() - self._free_bytes_min
        if spare_bytes < size or (not answer.shared and answer.stored + size > ALONE_BYTES_MAX):
            return False
        while self._stored + size > STORED_BYTES_MAX:
            if self._kept:
                self._drop(next(iter(self._kept)))
            elif stalled := next((each for each in self._alive if each.stalled and each is not answer), None):
                stalled.let_go_of_slow()
            else:
                return False
        return True

    @property
    def _stored(self) -> int:
        """Without what is being ended: its room is free in a moment."""
        return sum(each.stored for each in self._alive if each.open or each.readers)
