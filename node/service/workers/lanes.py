"""Decides when a job may run, so that a quick request does not wait behind slow ones.

A signed-in caller's job begins in the *quick* lane. If it turns out to be slow, it moves to the
*long* lane while it keeps running, and its quick slot goes to the next job. The node remembers that
this kind of walk is slow for this account in this repository. Its further jobs of the kind queue
for the long lane at once, until one of them is quick again. That is only a guess, so it never makes
a job wait behind other accounts alone.

Jobs that move may fill the long lane to twice its limit. Only beyond that is a job stopped, to
start again when its turn comes. Anonymous callers have a lane of their own, and never leave it.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from cachetools import FIFOCache

from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.counts import Load
from node.config.capacity import Capacity
from node.service.workers.jobs import Job

WAITING = 512
"""The length of a queue for signed-in callers. One account may fill a quarter."""
WAIT_S = 240.0
"""How long a signed-in caller may wait. With the time to run, it is below the ten minutes that the
manual advises for proxies."""
KINDS_MAX = 1024


@dataclass(slots=True)
class Spent:
    """The time that the jobs of one request have taken so far.
    Together they get the limits of a single job."""

    waiting_s: float = 0.0
    running_s: float = 0.0
    worked_s: float = 0.0


class Lanes:
    """The slots of one pool of workers. ``what`` names its jobs in refusals."""

    def __init__(
        self,
        what: str,
        capacity: Capacity,
        *,
        quick: int,
        anonymous: int,
        anonymous_waiting: int,
        anonymous_wait_s: float,
    ) -> None:
        self.quick = ConcurrencyLimiter[str](
            what,
            at_once=quick,
            at_once_each=max(2, quick - 1),
            waiting=WAITING,
            wait_s=WAIT_S,
            each="client",
        )
        self.long = ConcurrencyLimiter[str](
            f"slow {what}",
            at_once=capacity.long_slots,
            at_once_each=max(2, capacity.long_slots // 2),
            waiting=WAITING,
            wait_s=WAIT_S,
            each="kind",
        )
        self.anonymous = ConcurrencyLimiter[str](
            f"anonymous {what}",
            at_once=anonymous,
            at_once_each=anonymous,
            waiting=2 * anonymous_waiting,  # one key may fill half of a queue
            wait_s=anonymous_wait_s,
            limit_s=anonymous_wait_s,
            each="node",
        )
        self.slow_kinds = FIFOCache[tuple[str, str], bool](KINDS_MAX)
        self.waited_s = dict.fromkeys(("quick", "long", "anonymous"), 0.0)
        """The total time that jobs have waited for each lane."""

    @classmethod
    def for_pages(cls, capacity: Capacity) -> Lanes:
        anonymous = capacity.slots // 2
        return cls(
            "pages",
            capacity,
            quick=capacity.slots,
            anonymous=anonymous,
            anonymous_waiting=16 * anonymous,
            anonymous_wait_s=5.0,
        )

    @classmethod
    def for_rest(cls, capacity: Capacity) -> Lanes:
        return cls(
            "REST requests",
            capacity,
            quick=capacity.slots + 1,
            anonymous=max(2, capacity.slots // 2),
            anonymous_waiting=128,
            anonymous_wait_s=10.0,
        )

    @property
    def load(self) -> Load:
        """The sum of all lanes."""
        loads = self.quick.load, self.long.load, self.anonymous.load
        return Load(*map(sum, zip(*loads, strict=True)))


class Slot:
    """One job's place in the lanes. ``client`` is ``None`` for an anonymous caller."""

    def __init__(self, lanes: Lanes, job: Job[Any], client: str | None, spent: Spent) -> None:
        self._lanes = lanes
        self._client = client
        self._spent = spent
        self._who = f"account {client}"
        self._kind = f"{job.folder} {job.walk}"
        self._is_predictable = bool(job.walk)
        self._release: Callable[[], None] | None = None
        self._is_quick = False

    async def take(self, on_long_wait: Callable[[], object]) -> None:
        """Waits for the lane that suits the job. Raises ``Busy``."""
        if self._client is None:
            await self._wait("anonymous", "anonymous", "")
            return
        if not self._begins_in_long_lane():
            await self._wait("quick", self._who, self._who)
            self._is_quick = True
        # A job of the same kind may have turned out slow during the wait.
        if self._begins_in_long_lane():
            await self.take_long(on_long_wait)

    async def take_long(self, on_long_wait: Callable[[], object]) -> None:
        self.release()
        if not self._lanes.long.is_free(self._kind, self._who):
            self._lanes.long.check(self._kind, self._who)
            on_long_wait()
        await self._wait("long", self._kind, self._who)

    def leave_quick_lane(self) -> bool:
        """Moves the running job to the long lane. Returns false if it must stay, for lack of
        room."""
        self._record(slow=True)
        long = self._lanes.long
        has_room = long.load.running < 2 * long.load.limit or long.is_free(self._kind, self._who)
        if self._is_quick and has_room:
            self.release()
            long.enter(self._kind, self._who)
            self._release = partial(long.release, self._kind, self._who)
        return not self._is_quick

    def record_quick_walk(self) -> None:
        self._record(slow=False)

    def _record(self, *, slow: bool) -> None:
        if self._is_predictable and self._client is not None:
            self._lanes.slow_kinds[self._who, self._kind] = slow

    def release(self) -> None:
        if self._release is not None:
            self._release()
        self._release = None
        self._is_quick = False

    def _begins_in_long_lane(self) -> bool:
        if not self._lanes.slow_kinds.get((self._who, self._kind)):
            return False
        long = self._lanes.long
        return long.is_free(self._kind, self._who) or long.has_requests_of(self._who)

    async def _wait(self, lane: str, key: str, who: str) -> None:
        limiter: ConcurrencyLimiter[str] = getattr(self._lanes, lane)
        now = asyncio.get_running_loop().time
        queued_at = now()
        before_s = self._spent.waiting_s
        must_wait = not limiter.is_free(key, who)
        try:
            await limiter.acquire(key, who, before_s)
            self._release = partial(limiter.release, key, who)
        finally:
            waited_s = now() - queued_at if must_wait else 0.0
            self._lanes.waited_s[lane] += waited_s
            # Concurrent waits count once.
            self._spent.waiting_s = max(self._spent.waiting_s, before_s + waited_s)
