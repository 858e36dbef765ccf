"""Finds the descriptors that transfers have left in a node's process."""

import os
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import psutil

_DATABASES = ("/.journal/", "/.list/")


def descriptors(pid: int, node_pids: Collection[int]) -> Counter[str]:
    """Counts the open files by their path, and the other descriptors by their kind. Databases and
    live connections between nodes do not count, because their pools grow under load."""
    connections = {each: psutil.Process(each).net_connections() for each in node_pids}
    ends = {(one.laddr, one.raddr) for some in connections.values() for one in some}
    pooled = {one.fd for one in connections[pid] if (one.raddr, one.laddr) in ends}
    found: Counter[str] = Counter()
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            target = os.readlink(link)
            if int(link.name) not in pooled and not any(each in target for each in _DATABASES):
                found[target.partition(":[")[0]] += 1
    return found
