"""A problem with the environment is reported as such, and never counts as damaged data."""

import errno
import os
import platform
import sqlite3
import subprocess
import sys
from unittest.mock import AsyncMock, Mock

import pytest

from node.common.ports.errors import (
    DiskFailed,
    OutOfResources,
    PermissionDenied,
    UnsupportedEnvironment,
)
from node.protocol.recovery.epochs import MemberState
from node.storage.environment import check_environment
from node.storage.errors import refusal
from node.storage.git.process import GitLimits
from node.storage.git.repair import verify
from node.storage.git.store import DiskObjects
from node.storage.journal.errors import check_pages
from node.storage.journal.journal import SqliteJournal
from tests.support.values.git import filled
from tests.support.values.journal import ME, commit, create


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture
async def data(tmp_path):
    journal = SqliteJournal.open(tmp_path, node=ME, cluster="test")
    await journal.epochs.found([journal.identity.journal], 1)
    await journal.write(commit(create()), at_ms=1)
    await journal.close()
    return tmp_path


def test_every_unmet_requirement_is_reported(monkeypatch, tmp_path):
    check_environment()
    monkeypatch.setattr(platform, "system", lambda: "Darwin")
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 34, 1))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UnsupportedEnvironment, match=r"Linux.*SQLite 3\.37.*git is not installed"):
        check_environment()


def test_no_file_is_modified_if_the_sqlite_version_is_unsupported(data, monkeypatch):
    before = contents(data)
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 34, 1))
    with pytest.raises(UnsupportedEnvironment):
        SqliteJournal.open(data, node=ME, cluster="test")
    assert contents(data) == before


STARVED = """
import asyncio, os, pathlib, resource, sqlite3, sys
from node.common.ports.errors import StorageError
from node.storage.journal.journal import SqliteJournal

def memory(step):
    sqlite3.connect(":memory:").execute(f"PRAGMA hard_heap_limit = {50_000 + 15_000 * step}")

def descriptors(step):
    resource.setrlimit(resource.RLIMIT_NOFILE, (3 + step, 3 + step))

for step in range(200):
    if os.fork() == 0:
        globals()[sys.argv[2]](step)
        try:
            SqliteJournal.open(pathlib.Path(sys.argv[1]), node="node-1", cluster="test")
        except (StorageError, OSError):
            os._exit(9)
        os._exit(0)
    if (code := os.waitstatus_to_exitcode(os.wait()[1])) != 9:
        print(step)
        sys.exit(code)
"""


@pytest.mark.parametrize("resource", ["memory", "descriptors"])
async def test_the_journal_is_kept_when_startup_runs_out_of_a_resource(data, resource):
    """Each startup attempt is allowed slightly more of the resource, until an attempt succeeds."""
    refused = subprocess.check_output([sys.executable, "-c", STARVED, data, resource], text=True)  # noqa: ASYNC221
    assert int(refused) > 2
    journal = SqliteJournal.open(data, node=ME, cluster="test")
    await journal.close()
    assert journal.epochs.member_record.state == MemberState.MEMBER
    assert journal.sequence == 1


def test_an_sqlite_out_of_memory_error_is_not_reported_as_damage():
    db = Mock()
    db.execute().fetchone.return_value = ("Page 9: unable to get the page. error code=7",)
    with pytest.raises(OutOfResources):
        check_pages(db, "quick_check")


@pytest.mark.parametrize(
    ("code", "raised"),
    [
        (errno.EMFILE, OutOfResources),
        (errno.ENOMEM, OutOfResources),
        (errno.EACCES, PermissionDenied),
    ],
)
async def test_a_scrub_reports_no_damage_when_it_cannot_open_files(
    tmp_path, monkeypatch, code, raised
):
    def fail(path):
        raise OSError(code, os.strerror(code), str(path))

    store = DiskObjects(tmp_path, GitLimits(warm_max=0, free_bytes_min=0))
    try:
        register = await filled(store)
        monkeypatch.setattr(verify, "Hashing", fail)
        monkeypatch.setattr(verify, "_content", fail)
        with pytest.raises(raised):
            await store.checker.verify_refs(register)
        with pytest.raises(raised):
            await store.checker.verify_pack(register.name, register.needs(0).packs[0], AsyncMock())
    finally:
        await store.close()


def test_a_permission_error_from_fsync_still_counts_as_a_disk_failure():
    """NFS reports lost writes as permission errors."""
    assert isinstance(refusal(OSError(errno.EACCES, "Permission denied")), DiskFailed)
