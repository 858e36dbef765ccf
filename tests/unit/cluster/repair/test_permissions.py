"""An inaccessible file is reported and affects only one repository.
Fixing its permissions requires no restart."""

import asyncio
import errno
import os

import pytest

from node.common.ports.errors import PermissionDenied, ReadUnavailable
from node.records.catalog.repositories import Lists
from node.storage.errors import refusal
from node.storage.journal.journal import SqliteJournal
from tests.longruns.crash.subject import Subject
from tests.longruns.crash.values import MAIN, NAME, A, packed
from tests.support.in_process.insides import replicas
from tests.support.waiting import until


@pytest.fixture
def denied(monkeypatch):
    """Simulates paths owned by another user.
    Setting file modes would not work, because tests may run as root."""
    paths = set()
    real_open = os.open
    real_access = os.access
    me = os.geteuid()

    def open_(path, *args, **kwargs):
        if str(path) in paths:
            raise OSError(errno.EACCES, "Permission denied", str(path))
        return real_open(path, *args, **kwargs)

    monkeypatch.setattr(os, "open", open_)
    monkeypatch.setattr(
        os, "access", lambda path, mode: str(path) not in paths and real_access(path, mode)
    )
    monkeypatch.setattr(os, "geteuid", lambda: me + 1)
    return paths


@pytest.fixture
async def node(tmp_path, denied):
    node = Subject(tmp_path / "data", (A,), lambda kind, **facts: None, None, [], "first")
    await node.start()
    assert await node.create()
    await node.settle()
    yield node
    await node.stop()


@pytest.mark.long
async def test_a_folder_that_cannot_be_synced_is_not_a_disk_failure(node, denied, tmp_path):
    alarms = node.runtime.activity.alarms
    denied.add(f"{node.store.path(str(NAME))}/objects/pack")
    assert await node.push(MAIN, packed(tmp_path / "packs", "one", size=2000)[0])
    await until(
        lambda: "alice/project.git/objects/pack belongs to" in alarms.last(Lists()), every_s=0.02
    )
    assert "chown -R" in alarms.last(Lists())
    assert not node.journal.failed
    denied.clear()
    await until(lambda: not alarms.last(Lists()), every_s=0.02)
    async with asyncio.timeout(30):
        while await node.journal.unsynced():  # noqa: ASYNC110  (the journal records the sync after the alarm has ended)
            await asyncio.sleep(0.02)


async def test_a_pack_that_cannot_be_read_is_not_treated_as_damaged(node, denied, tmp_path):
    assert await node.push(MAIN, packed(tmp_path / "packs", "one", size=2000)[0])
    await node.settle()
    replica = await replicas(node.runtime).get(NAME.key)
    (pack,) = node.store.path(str(NAME)).glob("objects/pack/*.pack")
    pack.touch()
    denied.add(str(pack))
    with pytest.raises(ReadUnavailable, match=f"cannot be read.*{pack.name}.*chown"):
        await node.runtime.repairs.read_repair.ensure_intact(replica.register)
    assert not replica.aside
    denied.clear()
    await node.runtime.repairs.read_repair.ensure_intact(replica.register)


async def test_a_journal_of_another_user_is_reported_and_left_in_place(tmp_path, denied):
    await SqliteJournal.open(tmp_path, node=A, cluster="test").close()
    denied.add(f"{tmp_path}/.journal/journal.sqlite")
    with pytest.raises(
        PermissionDenied, match=f"journal.sqlite belongs to .*chown -R .* {tmp_path}"
    ):
        SqliteJournal.open(tmp_path, node=A, cluster="test")
    assert os.listdir(tmp_path / ".journal") == ["journal.sqlite"]


def test_the_error_names_the_folder_if_a_file_cannot_be_created(tmp_path):
    folder = tmp_path / "alice/project.git/refs"
    folder.mkdir(parents=True)
    said = str(refusal(OSError(errno.EACCES, "Permission denied", f"{folder}/main.lock")))
    assert said.startswith("permission denied: alice/project.git/refs;")
