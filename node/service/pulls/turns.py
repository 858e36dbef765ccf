"""Lets the writers of pull requests take turns on the refs that they move.

Many pull requests share an index, so their writes compete for one ref although they do not concern
each other. On one node, a writer holds the turn of each ref from its last read to its outcome, and
turns are given in the order of arrival. Nobody holds the turn of an index while git works for them.

Writers on different nodes race. Two rules keep a quick writer from winning every time:

    a node that keeps losing, or keeps moving one ref, forwards its writes to the first voter
    a ref that has moved many times without a break rests, for writes that cannot be forwarded

Safety rests on compare-and-set alone.
"""

import asyncio
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from math import inf
from typing import NamedTuple

from cachetools import FIFOCache

from node.common.concurrency_limiter import ConcurrencyLimiter
from node.protocol.model.ids import RefName, RepoId
from node.service.write.races import Races

TURNS_MAX = 4096
"""How many turns a node's writers may hold, and for how many they may wait."""
STREAK_FORWARDED = 8
"""From so many turns of one ref without a break, each counts as a lost race."""
STREAK_MAX = 100
STREAK_S_MAX = 5.0
"""A ref rests after so many turns without a break, or once they have taken so long."""
REST_S = 0.1
REST_TURNS = 4
"""Where turns are slow, a rest lasts as long as this many of them."""
REST_S_MAX = 2.0

_Key = tuple[RepoId, RefName]


class _Streak(NamedTuple):
    turns: int = 0
    held_s: float = 0.0
    rests_until: float = -inf
    """A turn that begins after this time begins a new streak."""


class RefTurns:
    """The turns of all writers on this node."""

    def __init__(self, wait_s: float) -> None:
        self.races = Races()
        """Its keys are repositories."""
        self._limiter = ConcurrencyLimiter[_Key](
            "writes of pull requests",
            at_once=TURNS_MAX,
            at_once_each=1,
            waiting=TURNS_MAX,
            wait_s=wait_s,
            each="group of pull requests",
        )
        self._streaks = FIFOCache[_Key, _Streak](TURNS_MAX)
        self._began_at: dict[_Key, float] = {}

    @contextmanager
    def writer(self, repository: RepoId) -> Iterator[HeldTurns]:
        """Yields the turns of one write, and releases them at its end."""
        turns = HeldTurns(self, repository)
        try:
            yield turns
        finally:
            turns.release_after(0)

    async def acquire(self, repository: RepoId, ref: RefName) -> None:
        """Raises ``Busy``."""
        key = repository, ref
        now = asyncio.get_running_loop().time
        await self._limiter.acquire(key, "", 0.0)
        streak = self._streaks.get(key, _Streak())
        rest_s = streak.rests_until - now()
        if streak.turns >= STREAK_FORWARDED and rest_s > 0:
            # This node would win every race, so it must join the others at the first voter.
            self.races.on_lost(repository)
        is_long = streak.turns > 1 and streak.held_s >= STREAK_S_MAX
        must_rest = is_long or streak.turns >= STREAK_MAX
        if must_rest and rest_s > 0:
            try:
                await asyncio.sleep(rest_s)
            except BaseException:
                self._limiter.release(key, "")
                raise
        if must_rest or rest_s <= 0:
            self._streaks.pop(key, None)
        self._began_at[key] = now()

    def release(self, repository: RepoId, ref: RefName) -> None:
        key = repository, ref
        now = asyncio.get_running_loop().time()
        held_s = now - self._began_at.pop(key)
        rest_s = min(max(REST_S, REST_TURNS * held_s), REST_S_MAX)
        streak = self._streaks.get(key, _Streak())
        self._streaks[key] = _Streak(streak.turns + 1, streak.held_s + held_s, now + rest_s)
        self._limiter.release(key, "")


class HeldTurns:
    """The turns that one write holds. It takes the branch first, and then the hidden refs in the
    order of their names, which prevents deadlocks. Methods raise ``Busy``."""

    def __init__(self, all_turns: RefTurns, repository: RepoId) -> None:
        self._all = all_turns
        self._repository = repository
        self._branch: list[RefName] = []
        self._held: list[RefName] = []

    async def take_branch(self, ref: RefName) -> bool:
        """Returns whether the turn is new to this write."""
        if self._branch == [ref]:
            return False
        self._branch = [ref]
        return await self._take(self._branch)

    async def take_hidden(self, refs: Collection[RefName]) -> bool:
        """Returns whether one of the turns is new to this write."""
        return await self._take([*self._branch, *sorted(refs)])

    def release_hidden(self) -> None:
        self.release_after(len(self._branch))

    def release_after(self, count: int) -> None:
        while len(self._held) > count:
            self._all.release(self._repository, self._held.pop())

    async def _take(self, wanted: Sequence[RefName]) -> bool:
        while self._held != wanted[: len(self._held)]:
            self.release_after(len(self._held) - 1)
        missing = wanted[len(self._held) :]
        for ref in missing:
            await self._all.acquire(self._repository, ref)
            self._held.append(ref)
        return bool(missing)
