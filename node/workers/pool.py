"""The pool of page worker processes: starts them on demand, limits and stops them, and caches their pages.

This node's votes depend on its event loop. A large diff takes tens of milliseconds, and a malicious file can make a regular
expression hold the interpreter lock indefinitely. So none of that runs in this process.
"""

import asyncio
import os
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import suppress
from math import inf

import msgspec

from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.tasks import Tasks
from node.ports.errors import Busy
from node.protocol.model.ids import RepoId
from node.workers.jobs import GIT_S, HEAD_BYTES, Job, Made, framed

AT_ONCE = 2
"""The number of concurrent jobs. Each client gets at most one, and all anonymous users count as one client."""
WAITING, WAIT_S = 64, 5.0
"""One client may fill a quarter of the queue. It is long enough that abandoned requests leave room for a waiting user."""
NICE = 10
START_S = 20.0
MAKE_S = GIT_S + 0.5
IDLE_S = 600.0

KEPT_BYTES_MAX = 32 * 1024**2
ENTRY_BYTES = 2048
HURRIED_S = 60.0

TOO_MUCH = Made(
    "Too large to show", b'<p class="empty">Too large to show here. Clone the repository to see it.</p>', 422, hurried=True
)


class Workers:
    """Runs jobs in worker processes until ``close``. They get git's ``environment``, which has none of the node's secrets."""

    def __init__(self, environment: Mapping[str, str], nice: int = NICE, limiter: ConcurrencyLimiter | None = None) -> None:
        self._nice = nice
        self.limiter = limiter or ConcurrencyLimiter("pages", at_once=AT_ONCE, at_once_each=1, waiting=WAITING, wait_s=WAIT_S)
        self._environment = environment
        self._idle: dict[Process, asyncio.TimerHandle] = {}
        self._ending = Tasks()
        self._kept: OrderedDict[Job, tuple[Made, float]] = OrderedDict()
        """The cached pages with their expiry times, the most recently used last."""
        self._kept_bytes = 0

    async def make(self, job: Job, client: str | None, begins: Callable[[], object] = lambda: None) -> Made:
        """Returns a job's result. ``client`` is ``None`` if anonymous. ``begins`` is called when the job leaves the queue.

        The caller has checked the rights. Raises ``Busy``.
        """
        if (made := self._recall(job)) is not None:
            return made
        who = "strangers" if client is None else f"account {client}"
        async with self.limiter.turn(RepoId(who), who):
            begins()
            made = self._recall(job) or await self._by_a_process(job)
        if made.fault:
            raise RuntimeError(f"a page could not be made:\n{made.fault}")
        if not made.unreadable and job not in self._kept:
            self._keep(job, made)
        return made

    async def close(self) -> None:
        """Stops the workers. Call this after the front end has stopped."""
        for process in list(self._idle):
            self._end(process)
        await self._ending.finished()

    # ------------------------------------------------------------ processes

    async def _by_a_process(self, job: Job) -> Made:
        process = await self._take()
        assert process.stdin is not None
        made = None
        try:
            process.stdin.write(framed(job))
            async with asyncio.timeout(MAKE_S):
                made = await _answer(process)
        except TimeoutError:
            return TOO_MUCH
        except asyncio.IncompleteReadError as error:
            raise Busy("the process that makes pages was ended; try again") from error
        finally:
            if made is None:
                self._end(process)
            else:
                self._idle[process] = asyncio.get_running_loop().call_later(IDLE_S, self._end, process)
        return made

    async def _take(self) -> Process:
        while self._idle:
            process, timer = self._idle.popitem()  # reuse the newest, so that a spare one times out
            timer.cancel()
            if process.returncode is None:
                return process
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "node.workers.worker"),
            stdin=PIPE,
            stdout=PIPE,
            env=self._environment,
            process_group=0,
        )
        try:
            async with asyncio.timeout(START_S):
                await _answer(process)
            os.setpriority(os.PRIO_PROCESS, process.pid, os.nice(0) + self._nice)
        except BaseException:
            self._end(process)
            raise
        return process

    def _end(self, process: Process) -> None:
        """Kills a worker together with its git processes."""
        if (timer := self._idle.pop(process, None)) is not None:
            timer.cancel()
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        self._ending.spawn(process.communicate(b""))

    # ------------------------------------------------------------ the page cache

    def _recall(self, job: Job) -> Made | None:
        made, until = self._kept.get(job, (None, inf))
        if until < asyncio.get_running_loop().time():
            self._forget(job)
            return None
        if made is not None:
            self._kept.move_to_end(job)
        return made

    def _keep(self, job: Job, made: Made) -> None:
        """Caches a page. A 404 is not cached, because the missing item may be pushed a moment later."""
        if made.status != 404 and not made.unfinished and not (job.request and made.hurried):
            self._kept[job] = made, asyncio.get_running_loop().time() + HURRIED_S if made.hurried else inf
            self._kept_bytes += _weight(job, made)
        while self._kept_bytes > KEPT_BYTES_MAX:
            self._forget(next(iter(self._kept)))

    def _forget(self, job: Job) -> None:
        self._kept_bytes -= _weight(job, self._kept.pop(job)[0])


def _weight(job: Job, made: Made) -> int:
    return ENTRY_BYTES + len(job.path) + len(job.request) + len(made.title) + len(made.html)


async def _answer(process: Process) -> Made:
    assert process.stdout is not None
    size = int.from_bytes(await process.stdout.readexactly(HEAD_BYTES))
    return msgspec.msgpack.decode(await process.stdout.readexactly(size), type=Made)
