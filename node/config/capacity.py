"""Finds the cores and the memory that this process may use, and derives a node's limits from them.

The kernel enforces the limits of the process's cgroup and of all its ancestors, so the lowest one
counts. No limit falls below what a small machine needs to serve a team.
"""

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self
from urllib.parse import urlsplit

import psutil

from node.config import Config

CGROUPS = Path("/sys/fs/cgroup")
OWN_CGROUPS = Path("/proc/self/cgroup")

MIB = 1024**2
GIB = 1024**3


@dataclass(frozen=True, slots=True)
class Capacity:
    """What one node may use. The default is the smallest machine that the limits provide for."""

    cores: int = 2
    memory_bytes: int = 2 * GIB

    @classmethod
    def of(cls, config: Config) -> Self:
        """Nodes on one host divide its memory. They share its cores, which the kernel gives to
        the nodes that have work. Blocking."""
        host = urlsplit(config.urls[config.me]).hostname
        neighbors = sum(urlsplit(url).hostname == host for url in config.urls.values())
        share_bytes = min(machine_bytes(), psutil.virtual_memory().total // neighbors)
        return cls(config.cores or machine_cores(), config.memory_bytes or share_bytes)

    @property
    def slots(self) -> int:
        """How many processes can compute at once: one for each core that has 512 MiB."""
        return max(2, min(self.cores, self.memory_bytes // (512 * MIB)))

    @property
    def long_slots(self) -> int:
        """How many long reads of history run at once. There are more than cores, so that a read
        of a second need not wait for one of a minute."""
        return max(2, min(2 * self.cores, self.memory_bytes // GIB))

    @property
    def walk_bytes(self) -> int:
        """The memory of one git process that reads history for a signed-in caller.
        The long slots of the pages and of the API divide the node's memory."""
        return _between(512 * MIB, self.memory_bytes // (2 * self.long_slots), 8 * GIB)

    @property
    def cache_bytes(self) -> int:
        """The size of the cache of pages, and of the cache of API responses."""
        return _between(32 * MIB, self.memory_bytes // 128, GIB)

    @property
    def fetches(self) -> int:
        return _between(16, 2 * self.slots, 256)

    @property
    def pushes(self) -> int:
        return _between(8, self.slots, 64)

    @property
    def pack_threads(self) -> int:
        return _between(2, self.slots // 2, 16)

    @property
    def index_threads(self) -> int:
        return min(self.cores, 4)

    @property
    def transfer_threads(self) -> int:
        """One core is left for the node's loop. More than four threads would keep it from the
        interpreter's lock, which a part of each transfer needs."""
        return _between(1, self.cores - 1, 4)


def machine_cores() -> int:
    """The cores that this process may run on, or its CPU quota, rounded up, if that is less."""
    has_affinity = hasattr(os, "sched_getaffinity")
    counts = [len(os.sched_getaffinity(0)) if has_affinity else os.cpu_count() or 1]
    quotas = [_words(group / "cpu.max") for group in _cgroups("")]
    quotas += [
        _words(group / "cpu.cfs_quota_us") + _words(group / "cpu.cfs_period_us")
        for group in _cgroups("cpu")
    ]
    for words in quotas:
        with suppress(ValueError):  # a file is missing, or contains "max"
            quota_us, period_us = map(int, words)
            if quota_us > 0 and period_us > 0:
                counts.append(math.ceil(quota_us / period_us))
    return min(counts)


def machine_bytes() -> int:
    """The memory of this machine, or the limit of this container or systemd service."""
    files = [group / name for group in _cgroups("") for name in ("memory.max", "memory.high")]
    files += [group / "memory.limit_in_bytes" for group in _cgroups("memory")]
    limits = [int(word) for file in files for word in _words(file) if word.isdigit()]
    return min([psutil.virtual_memory().total, *limits])


def _cgroups(controller: str) -> Iterator[Path]:
    """Yields the folders of this process's cgroup and its ancestors. Cgroup v2 has no controller.

    A container may see its own cgroup at the root, whatever path the kernel reports."""
    group = Path()
    with suppress(OSError):
        for line in os.fsdecode(OWN_CGROUPS.read_bytes()).split("\n"):
            controllers, _, path = line.partition(":")[2].partition(":")
            if path and controller in controllers.split(","):
                group = Path(path.lstrip("/"))
    for each in (group, *group.parents):
        yield CGROUPS / controller / each


def _words(file: Path) -> list[str]:
    try:
        return file.read_text().split()
    except OSError:
        return []


def _between(least: int, value: int, most: int) -> int:
    return max(least, min(value, most))
