"""Reads the kernel's statistics for the node's disk and the whole machine.
It may block, so it runs in a thread.

Unavailable figures are omitted: the data directory may be gone, and a container may hide the
machine's disks.
"""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

from node.runtime.telemetry.text import Reading

JOURNAL_FILES = ".journal/journal.sqlite*"


def hardware(data_dir: Path) -> list[Reading]:
    readings: list[Reading] = []
    for part in (_room(data_dir), _disks(), _network()):
        with suppress(OSError, NotImplementedError):
            readings += part
    return readings


def _room(data_dir: Path) -> Iterator[Reading]:
    """As in ``df``, blocks that are reserved for root count as neither used nor free."""
    usage = shutil.disk_usage(data_dir)
    yield Reading("disk_size_bytes", usage.used + usage.free)
    yield Reading("disk_free_bytes", usage.free)
    sizes = [file.stat().st_size for file in data_dir.glob(JOURNAL_FILES)]
    if sizes:
        yield Reading("journal_bytes", sum(sizes))


def _disks() -> Iterator[Reading]:
    disks = psutil.disk_io_counters()
    if disks:
        yield Reading("machine_disk_bytes_total", disks.read_bytes, ("read",))
        yield Reading("machine_disk_bytes_total", disks.write_bytes, ("write",))
        yield Reading("machine_disk_operations_total", disks.read_count, ("read",))
        yield Reading("machine_disk_operations_total", disks.write_count, ("write",))


def _network() -> Iterator[Reading]:
    network = psutil.net_io_counters()
    if network:
        yield Reading("machine_network_bytes_total", network.bytes_recv, ("in",))
        yield Reading("machine_network_bytes_total", network.bytes_sent, ("out",))
