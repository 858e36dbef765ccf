"""The jobs that a node runs in the background. ``node/runtime/jobs.py`` lists them.

``Periodic`` works in rounds, after a pause or a wake-up. ``WorkQueue`` works on one key at a time,
usually a repository. ``Loop`` is for the few jobs that fit neither. A job that has nothing to do
and no interval sets no timer. Cancelling ``run`` ends a job.

An error is either *expected*, and passed to the job's ``on_error``, or a bug. A bug never ends a
job: its traceback is logged, ``Supervisor`` reports it in /health, and the job continues.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from math import inf
from typing import override

import structlog

from node.common.backoff import Backoff
from node.common.ports.errors import NodeError
from node.common.waiters import Waiters

PAUSE_S = 1.0
"""The pause before a job is started again after a bug."""
LOG_EVERY_S = 60.0
"""The minimum interval between two logged tracebacks of a job."""
SHOWN_S = 60.0
"""/health shows a bug for this long, so a recurring one stays visible."""

type Errors = type[Exception] | tuple[type[Exception], ...]

log = structlog.get_logger()


class Job(ABC):
    """``name`` appears in /health, in the log and in a metric."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.successes = 0
        self.failures = 0
        self.bugs = 0
        self.bug = ""
        self.bug_at = -inf
        self._logged_at = -inf

    async def run(self) -> None:
        """Runs until the job is finished or cancelled."""
        while True:
            try:
                return await self._run()
            except Exception as error:
                self.failures += 1
                self._note_bug(error, PAUSE_S)
            await asyncio.sleep(PAUSE_S)

    @abstractmethod
    async def _run(self) -> None: ...

    def _note_bug(self, error: Exception, again_in_s: float) -> None:
        self.bugs += 1
        self.bug = repr(error)[:300]
        self.bug_at = _now()
        if self.bug_at - self._logged_at >= LOG_EVERY_S:
            self._logged_at = self.bug_at
            log.error(
                "task failed",
                task=self.name,
                times=self.bugs,
                again_in_s=again_in_s,
                exc_info=error,
            )


class Periodic(Job):
    """Calls ``work`` in rounds, with a pause of ``every_s`` after each. That may be a function, and
    ``work`` may return another pause. A wake-up ends a pause, so an infinite pause waits for one.

    - ``first_s`` is the pause before the first round, by default ``every_s``.
    - ``prepare`` is called before that pause. After a bug, the job begins there again.
    - ``woken_by`` is an event that wakes the job. It is cleared when a round begins.
    - ``gather_s`` delays each round, so that it serves several wake-ups.
    - ``only_if`` skips a round if it returns false.
    - ``rest_share`` follows each round with a rest of this multiple of its duration.
    - ``on_error`` receives the ``expected`` errors. Without it, every error is a bug.
    - ``retry_s`` replaces the pause after an expected error. No wake-up ends it.
    """

    def __init__(
        self,
        name: str,
        work: Callable[[], Awaitable[float | None]],
        *,
        every_s: float | Callable[[], float] = inf,
        first_s: float | None = None,
        prepare: Callable[[], Awaitable[object]] | None = None,
        woken_by: asyncio.Event | None = None,
        gather_s: float = 0.0,
        only_if: Callable[[], bool] = lambda: True,
        rest_share: float = 0.0,
        expected: Errors = NodeError,
        on_error: Callable[[Exception], None] | None = None,
        retry_s: float | None = None,
    ) -> None:
        super().__init__(name)
        self.last_error: str | None = None
        """The expected error of the previous round, so that ``on_error`` can omit repetitions."""
        self._work = work
        self._every_s = every_s if callable(every_s) else lambda: every_s
        self._first_s = first_s
        self._prepare = prepare
        self._woken = woken_by or asyncio.Event()
        self._gather_s = gather_s
        self._only_if = only_if
        self._rest_share = rest_share
        self._expected = expected
        self._on_error = on_error
        self._retry_s = retry_s
        self._one_round = asyncio.Lock()

    def wake(self) -> None:
        """Ends the pause. During a round, it causes another round."""
        self._woken.set()

    async def run_until_idle(self) -> None:
        """For tests: runs a round now, and further ones while they wake the job."""
        await self._round()
        while self._woken.is_set():
            await self._round()

    @override
    async def _run(self) -> None:
        if self._prepare:
            await self._prepare()
        pause_s = self._every_s() if self._first_s is None else self._first_s
        if self.bugs and pause_s == inf:
            pause_s = 0.0  # the round that failed has consumed its wake-up
        while True:
            await self._pause(pause_s)
            if self._gather_s:
                await asyncio.sleep(self._gather_s)
            began_at = _now()
            pause_s = await self._round()
            if self._rest_share:
                await asyncio.sleep(self._rest_share * (_now() - began_at))
            if self.last_error is not None and self._retry_s is not None:
                await asyncio.sleep(self._retry_s)
                pause_s = 0.0

    async def _pause(self, pause_s: float) -> None:
        if pause_s <= 0 or self._woken.is_set():
            await asyncio.sleep(0)  # a round may never yield to other tasks
        elif pause_s == inf:
            await self._woken.wait()
        else:
            timer = asyncio.get_running_loop().call_later(pause_s, self.wake)
            try:
                await self._woken.wait()
            finally:
                timer.cancel()

    async def _round(self) -> float:
        """Returns the next pause."""
        async with self._one_round:
            self._woken.clear()
            pause_s = None
            try:
                if self._only_if():
                    pause_s = await self._work()
                    self.successes += 1
                self.last_error = None
            except self._expected as error:
                if self._on_error is None:
                    raise
                self.failures += 1
                self._on_error(error)
                self.last_error = str(error)
            return self._every_s() if pause_s is None else pause_s


class WorkQueue[K: Hashable](Job):
    """Calls ``work`` for each key that was added, in the order in which they become due.
    ``work`` may return a pause, after which its key is due again.

    A key waits at most once, and never runs twice at the same time. A key that fails pauses alone.

    - ``keys_max`` limits the keys that wait or run.
    - ``at_once`` is the number of workers.
    - ``retry`` gives the pause after a failure, and ``jitter`` may shorten it.
    - After ``attempts_max`` failures in a row, the key is dropped.
    """

    def __init__(
        self,
        name: str,
        work: Callable[[K], Awaitable[float | None]],
        *,
        keys_max: int,
        retry: Backoff,
        at_once: int = 1,
        attempts_max: float = inf,
        jitter: Callable[[float], float] = lambda pause_s: pause_s,
        expected: Errors = NodeError,
        on_error: Callable[[K, Exception], None] = lambda key, error: None,
    ) -> None:
        super().__init__(name)
        self._work = work
        self._keys_max = keys_max
        self._retry = retry
        self._at_once = at_once
        self._attempts_max = attempts_max
        self._jitter = jitter
        self._expected = expected
        self._on_error = on_error
        self._due = OrderedDict[K, None]()
        self._later: dict[K, asyncio.TimerHandle] = {}
        """Invariant: no key is both due and later."""
        self._running: dict[K, bool] = {}
        """Maps each running key to whether it is still wanted."""
        self._failed: dict[K, int] = {}
        self._changes = Waiters()

    def __contains__(self, key: K) -> bool:
        return key in self._due or key in self._later or key in self._running

    def add(self, key: K, after_s: float = 0.0) -> bool:
        """Makes the key due after ``after_s``, unless it is due earlier or pauses after a failure.
        A running key runs again. Returns false if the queue is full."""
        if key not in self and self._size() >= self._keys_max:
            return False
        if key in self._running:
            self._running[key] = True
        if key in self._running or key not in self._failed:
            self._schedule(key, after_s)
        return True

    def discard(self, key: K) -> None:
        """Forgets the key. If it is running, that run ends undisturbed and is not repeated."""
        self._unschedule(key)
        self._failed.pop(key, None)
        if key in self._running:
            self._running[key] = False

    def failures_of(self, key: K) -> int:
        """How often the key has failed in a row. During ``on_error``, that error counts."""
        return self._failed.get(key, 0)

    async def run_until_idle(self) -> None:
        """For tests: makes all waiting keys due, and works until none is due or running."""
        for key in list(self._later):
            self._schedule(key, 0.0)
        while self._due or self._running:
            await self._changes.until(lambda: self._has_next() or not self._running)
            if self._has_next():
                await self._run_next()

    @override
    async def _run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(self._at_once):
                group.create_task(self._keep_working())

    async def _keep_working(self) -> None:
        while True:
            await self._changes.until(self._has_next)
            await self._run_next()
            await asyncio.sleep(0)  # the work may never yield to other tasks

    def _size(self) -> int:
        only_running = sum(key not in self._due and key not in self._later for key in self._running)
        return len(self._due) + len(self._later) + only_running

    def _has_next(self) -> bool:
        return any(key not in self._running for key in self._due)

    async def _run_next(self) -> None:
        key = next(key for key in self._due if key not in self._running)
        del self._due[key]
        self._running[key] = True
        try:
            again_s = await self._work(key)
        except Exception as error:
            self._fail(key, error)
        else:
            self.successes += 1
            self._failed.pop(key, None)
            if again_s is not None and self._running[key]:
                self._schedule(key, again_s)
        finally:
            del self._running[key]
            self._changes.wake()

    def _fail(self, key: K, error: Exception) -> None:
        self.failures += 1
        count = self._failed[key] = self.failures_of(key) + 1
        pause_s = self._jitter(self._retry.after_failures(count))
        self._unschedule(key)
        self._schedule(key, pause_s)
        try:
            if isinstance(error, self._expected):
                self._on_error(key, error)
            else:
                self._note_bug(error, pause_s)
        finally:
            if count >= self._attempts_max or not self._running[key]:
                self.discard(key)

    def _schedule(self, key: K, after_s: float) -> None:
        due_at = _now() + after_s
        timer = self._later.get(key)
        if key in self._due or (after_s > 0 and timer and timer.when() <= due_at):
            return
        self._unschedule(key)
        if after_s > 0:
            self._later[key] = asyncio.get_running_loop().call_later(
                after_s, self._schedule, key, 0.0
            )
        else:
            self._due[key] = None
            self._changes.wake()

    def _unschedule(self, key: K) -> None:
        self._due.pop(key, None)
        if timer := self._later.pop(key, None):
            timer.cancel()


class Loop(Job):
    """A job with a loop of its own. It is finished when ``work`` returns."""

    def __init__(self, name: str, work: Callable[[], Awaitable[None]]) -> None:
        super().__init__(name)
        self._work = work

    @override
    async def _run(self) -> None:
        await self._work()


class Supervisor:
    """Knows the jobs that have been run, and reports their recent bugs."""

    def __init__(self) -> None:
        self._jobs: dict[str, Job] = {}

    async def run(self, job: Job) -> None:
        self._jobs[job.name] = job
        await job.run()

    @property
    def problem(self) -> str:
        """Describes the most recent bug for /health. It is empty if there was none recently."""
        failed = [job for job in self._jobs.values() if job.bugs]
        job = max(failed, key=lambda each: each.bug_at, default=None)
        if job is None or _now() - job.bug_at >= SHOWN_S:
            return ""
        return (
            f"internal error in the job {job.name}, {job.bugs} times since the start, "
            f"see this node's log: {job.bug}"
        )


def ignore(error: Exception) -> None:
    """An ``on_error`` for errors that are reported where they happen."""


def _now() -> float:
    return asyncio.get_running_loop().time()
