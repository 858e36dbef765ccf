"""Keeps a job within its limits, inside the worker.

A job does two kinds of work. *Walks* read history or search a tree. Their cost grows with the
repository, so a signed-in caller gets minutes for them. All other work parses, compares or renders
files, which a pusher can make arbitrarily slow. It gets a few seconds of CPU time, whoever asks.
CPU time is counted so that a busy machine does not make a harmless file seem too large.
"""

import os
import resource
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, partial

from node.service.workers.jobs import GIT_S, SLOW_S, Limits, Result
from node.service.workers.timers import Timers

SLOW_NICE = 15
"""The priority of a slow git process, which is below that of votes, fetches and quick requests."""
RESERVE_S = 0.5
"""The CPU time that a git process must leave for the rest of the job."""

_timers = cache(Timers)


class Budget:
    """The time that one job has left. ``announce`` is called once, in another thread, when the job
    has walked for ``SLOW_S``. It gets the job's preview, if there is one."""

    def __init__(
        self, limits: Limits, announce: Callable[[Result | None], object] = lambda preview: None
    ) -> None:
        self.limits = limits
        self.preview: Callable[[], Result] | None = None
        """Renders what the job can show while it walks. It must neither run git nor highlight."""
        self._announce = announce
        self._announced = False
        self._began_at = time.monotonic()
        self._cpu_before_s = _cpu_s()
        self._walking = False
        self._walked_s = 0.0
        self._walked_cpu_s = 0.0

    @property
    def left_s(self) -> float:
        return self._began_at + self.limits.wall_s - time.monotonic()

    @property
    def worked_s(self) -> float:
        """The CPU time of everything but walks."""
        return _cpu_s() - self._cpu_before_s - self._walked_cpu_s

    @property
    def work_left_s(self) -> float:
        if self._walking:
            return min(self.left_s, self.limits.work_s)
        return min(self.left_s, self.limits.work_s - self.worked_s)

    @property
    def is_starved(self) -> bool:
        """Whether the time has run out while the job was mostly waiting for a core or the disk."""
        used_s = _cpu_s() - self._cpu_before_s
        within_limit = self.worked_s < self.limits.work_s - RESERVE_S
        return self.left_s < GIT_S / 4 and used_s < self.limits.wall_s / 2 and within_limit

    def for_walk(self, anonymous_s: float) -> float:
        """Returns the time for a walk that an anonymous caller may spend ``anonymous_s`` on."""
        return self.left_s - 1.0 if self.limits.signed_in else anonymous_s

    @contextmanager
    def enforced(self) -> Iterator[None]:
        """Has the kernel end this process with ``SIGVTALRM`` if it computes beyond its limit."""
        signal.setitimer(signal.ITIMER_VIRTUAL, self.limits.work_s)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)

    @contextmanager
    def walking(self) -> Iterator[None]:
        """Counts the block as a walk. It must wait for the git processes that it starts."""
        if self._walking or not self.limits.signed_in:
            yield
            return
        began_at = time.monotonic()
        cpu_before_s = _cpu_s()
        alarm_s, _ = signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        self._walking = True
        try:
            with _timers().after(SLOW_S - self._walked_s, self._on_slow):
                yield
        finally:
            self._walking = False
            self._walked_s += time.monotonic() - began_at
            self._walked_cpu_s += _cpu_s() - cpu_before_s
            signal.setitimer(signal.ITIMER_VIRTUAL, alarm_s)

    @contextmanager
    def running(self, pid: int) -> Iterator[float]:
        """Limits a git process, and yields the time that it may take."""
        if not self.limits.signed_in:
            yield self.work_left_s
            return
        with _timers().after(SLOW_S, partial(_lower_priority, pid)):
            yield self.limit(pid, walks=self._walking)

    def limit(self, pid: int, *, walks: bool) -> float:
        """Limits a git process of a signed-in caller, and returns the time that it may take."""
        if walks:
            _set_limit(pid, resource.RLIMIT_DATA, self.limits.walk_bytes)
            return self.left_s
        left_s = self.work_left_s
        cpu_s = max(1, round(left_s - RESERVE_S))
        is_limited = left_s > 0 and _set_limit(pid, resource.RLIMIT_CPU, cpu_s)
        return self.left_s if is_limited else left_s

    def _on_slow(self) -> None:
        if not self._announced:
            self._announced = True
            self._announce(self.preview() if self.preview else None)


def reset_limits(pid: int) -> None:
    """Gives a git process the limits with which it has started, before another job uses it."""
    if hasattr(resource, "prlimit"):
        with suppress(OSError):
            for kind in resource.RLIMIT_CPU, resource.RLIMIT_DATA:
                resource.prlimit(pid, kind, resource.getrlimit(kind))


def _cpu_s() -> float:
    """The CPU time of this process, and of the children that it has waited for."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


def _set_limit(pid: int, kind: int, soft: int) -> bool:
    """Returns false if the process has exited, or the system cannot limit another process."""
    if not hasattr(resource, "prlimit"):
        return False
    try:
        _, hard = resource.getrlimit(kind)
        unlimited = hard == resource.RLIM_INFINITY
        resource.prlimit(pid, kind, (soft if unlimited else min(soft, hard), hard))
    except OSError:
        return False
    return True


def _lower_priority(pid: int) -> None:
    """On Linux, each thread has its own priority."""
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, pid, max(os.nice(0), SLOW_NICE))
        for thread in os.listdir(f"/proc/{pid}/task"):
            os.setpriority(os.PRIO_PROCESS, int(thread), max(os.nice(0), SLOW_NICE))
