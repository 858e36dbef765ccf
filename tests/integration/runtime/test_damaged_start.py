"""A node with damaged journal rows starts without removing any repository.
One failed replay does not block the others."""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from node.cluster.repair.leftovers import scan_folders
from node.common.platform.operator_files import RESCUED
from node.common.ports.errors import DamagedPart
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from tests.longruns.crash.scripts import all_scripts
from tests.longruns.crash.subject import Subject
from tests.longruns.crash.values import MAIN, NAME, A, packed
from tests.support.in_process.insides import replicas
from tests.support.values.git import git
from tests.support.waiting import until


def subject(tmp_path: Path, epoch: str) -> Subject:
    return Subject(tmp_path / "data", (A,), lambda kind, **facts: None, None, [], epoch)


async def lived(tmp_path: Path) -> Path:
    """Starts a node, pushes once and stops it. Returns the repository's path."""
    node = subject(tmp_path, "first")
    await node.start()
    assert await node.create()
    assert await node.push(MAIN, packed(tmp_path / "packs", "one", size=2000)[0])
    await node.settle()
    await node.stop()
    return node.store.path(str(NAME))


def change(tmp_path: Path, *statements: str) -> None:
    """Edits the journal's database directly, to simulate a disk fault or a crash."""
    with closing(sqlite3.connect(tmp_path / "data" / FOLDER_NAME / FILE_NAME)) as db:
        for statement in statements:
            db.execute(statement)
        db.commit()


@pytest.mark.parametrize(
    "damage", ["name = 'alice/projecT'", "present = 0", "head = 'refs/heads/x'"]
)
async def test_a_repository_whose_row_is_damaged_is_not_removed_from_the_disk(
    tmp_path: Path, damage: str
) -> None:
    folder = await lived(tmp_path)
    before = git("-C", folder, "for-each-ref")
    change(tmp_path, f"UPDATE registers SET {damage}")
    node = subject(tmp_path, "second")
    await node.start()
    try:
        await scan_folders(
            node.runtime.env.config,
            node.runtime.storage,
            node.runtime.cluster.catalog,
            replicas(node.runtime),
        )
        assert folder.is_dir(), "what is on the disk may be all there is"
        assert git("-C", folder, "for-each-ref") == before
        assert any(found.part is DamagedPart.VALUE for found in node.journal.damages)
    finally:
        await node.stop()


OF_PROJECT = " WHERE repository = 'alice/project'"
DAMAGES: list[tuple[str, tuple[str, ...]]] = [
    ("value", ("UPDATE registers SET head = 'refs/heads/x', synced = 0" + OF_PROJECT,)),
    (
        "refs",
        (
            "UPDATE refs SET peeled = 'x'" + OF_PROJECT,
            "UPDATE registers SET synced = 1" + OF_PROJECT,
        ),
    ),
    (
        "who needs which pack",
        ("INSERT INTO pack_uses VALUES ('aa', 'alice/project', 'accepted', 1, 12345)",),
    ),
]


@pytest.mark.parametrize(("what", "statements"), DAMAGES, ids=[what for what, _ in DAMAGES])
async def test_a_damaged_row_does_not_prevent_startup(
    tmp_path: Path, what: str, statements: tuple[Any, ...]
) -> None:
    folder = await lived(tmp_path)
    change(tmp_path, *statements)
    node = subject(tmp_path, "second")
    await node.start()
    try:
        assert folder.is_dir()
        await until(lambda: node.runtime.service.status.state().ready, every_s=0.01)
    finally:
        await node.stop()


async def test_accepting_data_loss_sets_aside_a_repository_that_the_journal_does_not_list(
    tmp_path: Path,
) -> None:
    folder = await lived(tmp_path)
    tip = git("-C", folder, "rev-parse", MAIN).strip()
    (tmp_path / "data" / FOLDER_NAME / FILE_NAME).write_bytes(b"no journal any more")
    node = subject(tmp_path, "second")
    await node.start()
    try:
        assert node.journal.epochs.member_record.state is MemberState.REJOINING
        await node.runtime.membership.rejoin_from(frozenset())
        async with asyncio.timeout(20):
            while node.runtime.membership.refusal:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        assert not folder.exists(), "the journal does not know it"
        (kept,) = (tmp_path / "data" / RESCUED).glob("*project*")
        assert git("-C", kept, "rev-parse", MAIN).strip() == tip
        assert "error" not in git("-C", kept, "fsck", "--strict", "--full")
    finally:
        await node.stop()


@pytest.mark.parametrize("torn", ["emptied", "zeroed", "gone"])
async def test_f4_startup_repairs_the_pack_of_an_undecided_change_after_a_power_cut(
    tmp_path: Path, torn: str
) -> None:
    """A power cut can leave an empty index, which must be repaired before the change in doubt is
    settled (F4)."""
    script = next(script for script in all_scripts() if script.name == "commit-small")
    script.make(tmp_path / "packs")

    def voter(epoch: str) -> Subject:
        return Subject(
            tmp_path / "data", script.nodes, lambda kind, **facts: None, None, script.packs, epoch
        )

    node = voter("first")
    pack = script.packs[0]
    await node.start()
    assert await script.prepare(script, node)
    await node.settle()
    await node.store.write_small_packs(str(NAME), [(pack.ref, pack.inline)])
    await node.stop()
    folder = node.store.path(str(NAME))
    git("-C", folder, "multi-pack-index", "write")
    for file in folder.glob("objects/pack/pack-*"):
        size = file.stat().st_size
        file.unlink()
        if torn != "gone":
            file.write_bytes(b"" if torn == "emptied" else bytes(size))

    node = voter("second")
    await node.start()
    try:
        assert (await node.replica()).in_doubt
        found = {file.suffix: file.read_bytes() for file in folder.glob("objects/pack/pack-*")}
        assert found == (
            {} if torn == "gone" else {".pack": pack.inline.pack, ".idx": pack.inline.index}
        )
        assert await node.store.checker.verify_objects(str(NAME)) is None
    finally:
        await node.stop()


@pytest.mark.long
async def test_a_deletion_is_synced_before_the_journal_records_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the sync, a power cut could bring back the old folder, which would be mistaken for
    the recreated repository."""
    folder = await lived(tmp_path)
    synced = list[str]()
    node = subject(tmp_path, "second")
    await node.start()
    try:
        monkeypatch.setattr("node.storage.git.write_tracker.fsync", synced.append)
        assert await node.delete()
        await node.settle()
        assert not folder.exists()
        assert [path for path in synced if path.startswith(str(folder.parent))] == [
            str(folder.parent)
        ]
    finally:
        await node.stop()
