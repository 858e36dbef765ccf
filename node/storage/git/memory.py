"""Limits the total memory of the git processes that serve pushes and fetches.

The kernel limits each process (``process.py``). Limiting the total needs a cgroup, which a node may
not be allowed to create. So a thread sums the usage of the running processes. If the total is too
high, it kills the largest process, whose client is told to retry. Between two checks, the total can
exceed the limit by as much as git allocates in that time.
"""

import os
import threading
import time
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from typing import Protocol

import psutil
import structlog

log = structlog.get_logger()

POLL_S = 0.2


class Watched(Protocol):
    """The leader of a process group. ``process.Spawned`` implements this protocol."""

    @property
    def group(self) -> int | None:
        """The ID of the process group, or ``None`` once the process has ended."""

    def kill(self) -> None: ...


class MemoryWatch:
    """Kills the largest processes when total memory exceeds the limit. Thread-safe.
    Polls only while processes are running."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self._watched: list[Watched] = []

    def add(self, process: Watched) -> None:
        with self._lock:
            if not self._watched:
                threading.Thread(target=self._watch, name="git memory", daemon=True).start()
            self._watched.append(process)

    def _watch(self) -> None:
        while True:
            time.sleep(POLL_S)
            with self._lock:
                running = {}
                for process in self._watched:
                    group = process.group
                    if group is not None:
                        running[group] = process
                self._watched = list(running.values())
                if not running:
                    return

            held = _bytes_of(running)
            together = held.total()
            for group, size in held.most_common():
                if together <= self._bytes_max:
                    break
                log.warning(
                    "git ended for its memory",
                    bytes=size,
                    together=together,
                    together_max=self._bytes_max,
                )
                running[group].kill()
                together -= size


def _bytes_of(groups: Collection[int]) -> Counter[int]:
    """Returns resident memory by process group.
    Mapped files are excluded, since the kernel can reclaim them."""
    held: Counter[int] = Counter()
    try:
        pids = psutil.pids()
    except OSError:  # out of file descriptors; the next check tries again
        return held
    for pid in pids:
        with suppress(OSError, psutil.Error):  # the process has exited, or belongs to another user
            group = os.getpgid(pid)
            if group in groups:
                memory = psutil.Process(pid).memory_info()
                held[group] += memory.rss - memory.shared
    return held
