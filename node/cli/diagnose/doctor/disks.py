"""Checks of data directories and their disks."""

import os
import shutil
from pathlib import Path

from node.cli.deploy.local.home import Cluster, ClusterNode, Home
from node.common.text.shell import quoted
from node.service.checks.check import Check

FREE_BYTES_MIN = 1024**3


def writable(folder: Path) -> Check:
    """Checks that this user may write to the folder, and that it has enough free space."""
    there = folder
    while not there.exists():
        there = there.parent
    name = str(folder)
    if not os.access(there, os.W_OK | os.X_OK):
        return Check(
            "disk", "problem", f"{name} cannot be written", f"sudo chown -R $USER {quoted(there)}"
        )
    free = shutil.disk_usage(there).free
    if free < FREE_BYTES_MIN:
        return Check(
            "disk", "problem", f"{name}: only {free // 1024**2} MiB free", f"df -h {quoted(there)}"
        )
    return Check("disk", "ok", f"{name}: {free // 1024**3} GiB free")


def data_dirs(home: Home, cluster: Cluster) -> list[Check]:
    return [writable(node.data) if node.data.is_dir() else _gone(node) for node in cluster.nodes]


def _gone(node: ClusterNode) -> Check:
    fix = (
        "mount its volume, or put it back; if it is lost, start the node, which then rejoins "
        "(see: gitquorum manual run/recovery)"
    )
    return Check("disk", "problem", f"{node.data} is missing", fix)
