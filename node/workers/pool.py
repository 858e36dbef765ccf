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
from dataclasses import dataclass
from math import inf
from typing import Any, cast

import msgspec
from msgspec.structs import astuple

from node.common.bounded_dict import LruCache
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.platform.interpreter import REINSTALL
from node.common.tasks import Tasks
from node.ports.errors import Busy
from node.protocol.model.ids import RepoId
from node.workers.jobs import GIT_S, HEAD_BYTES, Job, R, Result, framed

AT_ONCE = 2
"""The number of concurrent jobs.
Each client runs at most one job, and all anonymous users count as one client."""
WAITING = 64
"""The queue's length. One client may fill a quarter, since its abandoned requests count too."""
WAIT_S = 5.0
"""How long a job may wait in the queue."""
NICE = 10
START_S = 20.0
JOB_S = GIT_S + 0.5
IDLE_S = 600.0

CACHE_BYTES_MAX = 32 * 1024**2
ENTRY_BYTES = 2048


@dataclass(slots=True)
class Spent:
    """The time that the jobs of one request have taken so far.
    Together they get the limits of a single job."""

    waiting_s: float = 0.0
    running_s: float = 0.0


class Workers:
    """Runs jobs in worker processes until ``close``.
    The workers run with ``environment``, which contains no secrets."""

    def __init__(
        self,
        environment: Mapping[str, str],
        nice: int = NICE,
        limiter: ConcurrencyLimiter | None = None,
    ) -> None:
        self._nice = nice
        self.limiter = limiter or ConcurrencyLimiter(
            "pages", at_once=AT_ONCE, at_once_each=1, waiting=WAITING, wait_s=WAIT_S, limit_s=WAIT_S
        )
        self._environment = environment
        self._idle: dict[Process, asyncio.TimerHandle] = {}
        self._ending = Tasks()
        self._cache = LruCache[Job[Any], tuple[Result, float]](CACHE_BYTES_MAX)
        """The cached results and their expiry times."""

    async def run(
        self,
        job: Job[R],
        client: str | None,
        begins: Callable[[], object] = lambda: None,
        spent: Spent | None = None,
    ) -> R:
        """Returns the job's result. ``client`` is ``None`` for anonymous users. Calls ``begins``
        when the job leaves the queue.

        The caller must have checked the access rights. Raises ``Busy``.
        """
        result = self._cached(job)
        if result is not None:
            return result

        spent = spent or Spent()
        now = asyncio.get_running_loop().time
        if spent.running_s >= JOB_S:
            return job.too_large()
        who = "strangers" if client is None else f"account {client}"
        queued_at = now()
        waited_s = spent.waiting_s
        async with self.limiter.turn(RepoId(who), who, waited_s):
            # Concurrent waits count once.
            spent.waiting_s = max(spent.waiting_s, waited_s + now() - queued_at)
            begins()
            shortened = spent.running_s > 0
            result = self._cached(job) or await self._run_in_process(job, spent)

        if result is None:
            result = job.too_large()
            if shortened:  # with the whole limit, the job might finish
                return result
        if result.fault:
            raise RuntimeError(f"a worker failed:\n{result.fault}")
        if result.cache_s and not result.unreadable and self._cache.get(job) is None:
            self._cache.put(job, (result, now() + result.cache_s), _weight(job, result))
        return result

    async def close(self) -> None:
        """Stops the workers. Call this after the front end has stopped."""
        for process in list(self._idle):
            self._end(process)
        await self._ending.finished()

    # ------------------------------------------------------------ processes

    async def _run_in_process(self, job: Job[R], spent: Spent) -> R | None:
        """Returns ``None`` if the time runs out."""
        if spent.running_s >= JOB_S:  # a concurrent job has used the rest
            return None
        process = await self._acquire_process()
        now = asyncio.get_running_loop().time
        assert process.stdin is not None
        result = None
        began_at = now()
        try:
            process.stdin.write(framed(job))
            async with asyncio.timeout(JOB_S - spent.running_s):
                frame = await _read_frame(process)
                result = cast(R, msgspec.msgpack.decode(frame, type=job.result_type))
        except TimeoutError:
            return None
        except asyncio.IncompleteReadError as error:
            raise Busy("the worker process exited unexpectedly; try again") from error
        finally:
            spent.running_s += now() - began_at
            if result is None:
                self._end(process)
            else:
                loop = asyncio.get_running_loop()
                self._idle[process] = loop.call_later(IDLE_S, self._end, process)
        return result

    async def _acquire_process(self) -> Process:
        while self._idle:
            # Reuse the newest worker, so that spare workers time out.
            process, timer = self._idle.popitem()
            timer.cancel()
            if process.returncode is None:
                return process

        command = (sys.executable, "-P", "-m", "node.workers.worker")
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
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        self._ending.spawn(process.communicate(b""))

    def _cached(self, job: Job[R]) -> R | None:
        result, until = self._cache.get(job) or (None, inf)
        if until < asyncio.get_running_loop().time():
            self._cache.discard(job)
            return None
        return cast("R | None", result)


def _weight(job: Job[Any], result: Result) -> int:
    result_bytes = sum(len(each) for each in astuple(result) if isinstance(each, str | bytes))
    return ENTRY_BYTES + len(framed(job)) + result_bytes


async def _read_frame(process: Process) -> bytes:
    assert process.stdout is not None
    head = await process.stdout.readexactly(HEAD_BYTES)
    return await process.stdout.readexactly(int.from_bytes(head))
