"""Starts worker processes on demand, limits and stops them, and caches their results.

Jobs run in separate processes because a blocked event loop would delay this node's votes. A large
diff takes tens of milliseconds, and a malicious file can make a regular expression hold the
interpreter lock indefinitely.
"""

import asyncio
import os
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Mapping
from contextlib import suppress
from math import inf
from typing import Any, NamedTuple, cast

import msgspec

from node.common.lru_cache import LruCache
from node.common.platform.interpreter import REINSTALL
from node.common.ports.errors import Busy
from node.common.tasks import Tasks
from node.config.capacity import Capacity
from node.service.workers.jobs import GIT_S, HEAD_BYTES, SIGNED_IN_S, Job, Limits, Result, framed
from node.service.workers.lanes import Lanes, Slot, Spent

NICE = 10
START_S = 20.0
GRACE_S = 0.5
"""A worker that has not answered this long after its time limit is killed."""
QUICK_S = 1.0
"""After this time, a job leaves the quick lane even if it is not walking."""
IDLE_S = 600.0

ENTRY_BYTES = 2048
_STARVED = "this node is too busy to finish the request in time; try again"


class _Cached(NamedTuple):
    result: Result
    until: float
    signed_in: bool
    """Whether the job had the limits of a signed-in caller."""


class _NoRoom(Exception):
    """The job is slow, and the long lane is full."""


class Workers:
    """Runs jobs in worker processes until ``close``.
    The workers run with ``environment``, which contains no secrets."""

    def __init__(
        self,
        environment: Mapping[str, str],
        nice: int = NICE,
        capacity: Capacity | None = None,
        lanes: Callable[[Capacity], Lanes] = Lanes.for_pages,
    ) -> None:
        self._nice = nice
        self._capacity = capacity or Capacity()
        self.lanes = lanes(self._capacity)
        self._environment = environment
        self._idle: dict[Process, asyncio.TimerHandle] = {}
        self._ending = Tasks()
        self._cache = LruCache[Job[Any], _Cached](self._capacity.cache_bytes)

    async def run[R: Result](
        self,
        job: Job[R],
        client: str | None,
        spent: Spent | None = None,
        on_slow: Callable[[R | None], object] = lambda preview: None,
    ) -> R:
        """Returns the job's result. ``client`` is ``None`` for anonymous users. If a signed-in
        caller's job is slow, or waits behind slow ones, ``on_slow`` gets what it has so far.

        The caller must have checked the access rights. Cancelling ends the job's processes.
        Raises ``Busy``.
        """
        signed_in = client is not None
        result = self._cached(job, signed_in)
        if result is not None:
            return result

        spent = spent or Spent()
        if self._limits(spent, signed_in) is None:
            return _out_of_time(job, spent)
        slot = Slot(self.lanes, job, client, spent)
        try:
            await slot.take(lambda: on_slow(None))
            try:
                return await self._run_in_slot(job, signed_in, spent, slot, on_slow)
            except _NoRoom:
                await slot.take_long(lambda: None)
                return await self._run_in_slot(job, signed_in, spent, slot, on_slow)
        finally:
            slot.release()

    async def _run_in_slot[R: Result](
        self,
        job: Job[R],
        signed_in: bool,
        spent: Spent,
        slot: Slot,
        on_slow: Callable[[R | None], object],
    ) -> R:
        cached = self._cached(job, signed_in)
        limits = self._limits(spent, signed_in)
        if cached is not None or limits is None:
            return cached or _out_of_time(job, spent)

        now = asyncio.get_running_loop().time
        shortened = spent.running_s > GRACE_S or spent.worked_s > GRACE_S
        result = await self._run_in_process(job, limits, spent, slot, on_slow)
        spent.worked_s += result.worked_s
        if result.fault:
            raise RuntimeError(f"a worker failed:\n{result.fault}")
        if result.starved:
            raise Busy(_STARVED)

        might_improve = shortened and result.cache_s < inf
        if result.cache_s and not result.unreadable and not might_improve:
            self._cache.discard(job)
            entry = _Cached(result, now() + result.cache_s, signed_in)
            self._cache.put(job, entry, _weight(job, result))
        return result

    def _limits(self, spent: Spent, signed_in: bool) -> Limits | None:
        """Returns ``None`` if the request's earlier jobs have used up its time."""
        wall_s = (SIGNED_IN_S if signed_in else GIT_S) - spent.running_s
        work_s = GIT_S - spent.worked_s
        if min(wall_s, work_s) <= 0:
            return None
        return Limits(wall_s, work_s, signed_in, self._capacity.walk_bytes)

    async def close(self) -> None:
        """Stops the workers. Call this after the front end has stopped."""
        for process in list(self._idle):
            self._end(process)
        await self._ending.finished()

    # ------------------------------------------------------------ processes

    async def _run_in_process[R: Result](
        self,
        job: Job[R],
        limits: Limits,
        spent: Spent,
        slot: Slot,
        on_slow: Callable[[R | None], object],
    ) -> R:
        process = await self._acquire_process()
        loop = asyncio.get_running_loop()
        assert process.stdin is not None
        result = None
        began_at = loop.time()
        try:
            process.stdin.write(framed(limits) + framed(job))
            async with asyncio.timeout(limits.wall_s + GRACE_S):
                result = await _result_of(process, job, slot, on_slow)
        except TimeoutError:
            # If the job had computed for all this time, its own limit would have ended it.
            raise Busy(_STARVED) from None
        except asyncio.IncompleteReadError as error:
            if await process.wait() != -signal.SIGVTALRM:
                raise Busy("the worker process exited unexpectedly; try again") from error
            refusal = job.too_large()
            refusal.worked_s = limits.work_s
            return refusal
        finally:
            spent.running_s += loop.time() - began_at
            if result is None:
                self._end(process)
            else:
                self._idle[process] = loop.call_later(IDLE_S, self._end, process)
        return result

    async def _acquire_process(self) -> Process:
        while self._idle:
            # Reuse the newest worker, so that spare workers time out.
            process, timer = self._idle.popitem()
            timer.cancel()
            if process.returncode is None:
                return process

        command = (sys.executable, "-P", "-m", "node.service.workers.worker")
        try:
            process = await asyncio.create_subprocess_exec(
                *command, stdin=PIPE, stdout=PIPE, env=self._environment, process_group=0
            )
        except FileNotFoundError as error:
            raise Busy(f"this node's Python was removed; an operator must {REINSTALL}") from error
        try:
            async with asyncio.timeout(START_S):
                await _read_frame(process)
            os.setpriority(os.PRIO_PROCESS, process.pid, os.nice(0) + self._nice)
        except BaseException:
            self._end(process)
            raise
        return process

    def _end(self, process: Process) -> None:
        """Kills a worker together with its git processes."""
        timer = self._idle.pop(process, None)
        if timer is not None:
            timer.cancel()
        if process.returncode in (None, -signal.SIGVTALRM):
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        self._ending.spawn(process.communicate(b""))

    def _cached[R: Result](self, job: Job[R], signed_in: bool) -> R | None:
        """A signed-in caller does not get what was cut short for an anonymous one."""
        entry = self._cache.get(job)
        if entry is None:
            return None
        if entry.until < asyncio.get_running_loop().time():
            self._cache.discard(job)
            return None
        if signed_in and not entry.signed_in and entry.until < inf:
            return None
        return cast(R, entry.result)


def _out_of_time[R: Result](job: Job[R], spent: Spent) -> R:
    """Refuses a job whose request has no time left. Raises ``Busy`` if the request mostly waited
    for a core."""
    if spent.worked_s < GIT_S / 2:
        raise Busy(_STARVED)
    return job.too_large()


async def _result_of[R: Result](
    process: Process, job: Job[R], slot: Slot, on_slow: Callable[[R | None], object]
) -> R:
    """Waits for the worker's answer, and moves a slow job out of the quick lane."""

    async def read() -> R:
        return cast(R, msgspec.msgpack.decode(await _read_frame(process), type=job.result_type))

    timer = asyncio.get_running_loop().call_later(QUICK_S, slot.leave_quick_lane)
    try:
        result = await read()
    finally:
        timer.cancel()
    if not result.interim:
        slot.record_quick_walk()
        return result
    on_slow(result)
    try:
        # On a busy machine, a job that seems slow may be about to finish.
        async with asyncio.timeout(None if slot.leave_quick_lane() else QUICK_S):
            return await read()
    except TimeoutError:
        raise _NoRoom from None


def _weight(job: Job[Any], result: Result) -> int:
    return ENTRY_BYTES + len(framed(job)) + len(framed(result))


async def _read_frame(process: Process) -> bytes:
    assert process.stdout is not None
    head = await process.stdout.readexactly(HEAD_BYTES)
    return await process.stdout.readexactly(int.from_bytes(head))
