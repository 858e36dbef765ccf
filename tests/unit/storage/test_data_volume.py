"""A node says what is wrong with the place of its data."""

import errno
import os
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import psutil
import pytest

from node.common.platform.volumes import is_in_memory
from node.common.ports.errors import StorageError, UnsupportedEnvironment
from node.service.checks.health import data_on_disks
from node.storage.journal.startup.recovery import check_access
from node.storage.lock import DataDirectoryLock


class Node(NamedTuple):
    id: str


def test_the_nearest_mount_of_the_real_folder_decides_whether_it_is_in_memory(
    tmp_path, monkeypatch
):
    mounts = [("/", "ext4"), (tmp_path / "ram", "tmpfs"), (tmp_path / "ram/disk", "xfs")]
    listed = [SimpleNamespace(mountpoint=str(path), fstype=kind) for path, kind in mounts]
    monkeypatch.setattr(psutil, "disk_partitions", lambda **_: listed)
    (tmp_path / "link").symlink_to(tmp_path / "ram/data")
    assert is_in_memory(tmp_path / "link")
    assert not is_in_memory(tmp_path / "ram/disk/data")
    assert not is_in_memory(tmp_path / "ramp")


def test_doctor_names_only_the_nodes_whose_data_is_in_memory():
    statuses = {
        Node("node-1"): {"health": {"in_memory": False}},
        Node("node-2"): {"health": {"in_memory": True}},
        Node("node-3"): {"health": {}},
    }
    (found,) = data_on_disks(statuses)
    assert found.detail.endswith("erases the data of node-2")


@pytest.mark.parametrize(
    ("target", "code", "advice"),
    [
        ("/usr", errno.EROFS, "add BindPaths=/usr below"),
        ("/mnt/my disk", errno.EROFS, "add BindPaths='/mnt/my disk' below"),
        ("/home/data", errno.EACCES, "add BindPaths=/home/data and ProtectHome=tmpfs below"),
        ("/var/tmp/absent/data", errno.EEXIST, "does not exist.*BindPaths=/var/tmp/absent/data"),
    ],
)
def test_a_service_says_how_to_allow_the_folder_behind_a_link(
    tmp_path, monkeypatch, target, code, advice
):
    def refuse(*_, **__):
        raise OSError(code, os.strerror(code))

    (tmp_path / "data").symlink_to(target)
    monkeypatch.setattr(Path, "mkdir", refuse)
    monkeypatch.setenv("INVOCATION_ID", "1")
    with pytest.raises(StorageError, match=advice):
        DataDirectoryLock.acquire(tmp_path / "data")
    monkeypatch.delenv("INVOCATION_ID")
    with pytest.raises(StorageError, match=f"leads to {target}, cannot be used: [^;]*$"):
        DataDirectoryLock.acquire(tmp_path / "data")


def test_the_check_before_the_lock_gives_the_same_advice(tmp_path, monkeypatch):
    """A starting node meets this check first if the folder exists."""
    (tmp_path / "data").symlink_to("/usr")
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    monkeypatch.setenv("INVOCATION_ID", "1")
    with pytest.raises(UnsupportedEnvironment, match="add BindPaths=/usr below"):
        check_access(tmp_path / "data")
