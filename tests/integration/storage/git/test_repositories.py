"""A repository on disk always ends up matching its register.
This is true from any initial state, and after a crash."""

import asyncio
import os
import shutil
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from node.common.ports.errors import DiskRefused, RepositoryAbsent, StorageError
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change, PackRef
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.names import BadRepositoryName, RepositoryName
from node.protocol.model.register import Register
from node.storage.git import repositories, write_tracker
from node.storage.git import store as store_module
from node.storage.git.store import DiskObjects
from tests.support.values.git import (
    LARGE_BYTES,
    MAIN,
    NAME,
    change_of,
    created,
    creation,
    deletion,
    git,
    history,
    moved,
    pack_of,
    pushed,
    receive,
    refs_by_git,
    refs_of,
    register,
    tag,
)

FOLDER = str(NAME)


def agree(objects: DiskObjects, value: Register) -> None:
    """Asserts that the disk matches the register, and that git fsck finds no error."""
    folder = objects.path(value.name)
    assert refs_by_git(folder) == refs_of(value)
    assert git("-C", folder, "symbolic-ref", "HEAD").strip() == value.head
    assert "error" not in git("-C", folder, "fsck", "--strict", "--full")
    assert not list((folder / "refs").rglob("*.lock"))


async def apply(
    objects: DiskObjects, before: Register, change: Change, packs: tuple[InlinePack, ...] = ()
) -> Register:
    after = before.applied(change)
    await objects.apply((change,), after, packs)
    return after


async def with_commits(objects: DiskObjects, count: int = 3) -> tuple[Register, list[Oid]]:
    """Creates a repository with ``count`` commits on main. Returns its register and the commits."""
    things = history(count)
    value = await pushed(
        objects, await created(objects), pack_of(*things), {MAIN: things[-1].oid}, "first"
    )
    return value, [thing.oid for thing in things if thing.kind == 1]


async def test_git_can_use_a_newly_created_repository(objects: DiskObjects) -> None:
    value = await created(objects)
    agree(objects, value)
    folder = objects.path(FOLDER)
    assert git("-C", folder, "rev-parse", "--is-bare-repository").strip() == "true"
    assert git("-C", folder, "config", "uploadpack.allowFilter").strip() == "true"
    assert git("-C", folder, "config", "gc.auto").strip() == "0"
    assert list((objects.path(FOLDER).parent.parent / ".quarantine").iterdir()) == []


async def test_a_push_stores_its_objects_in_a_read_only_pack(objects: DiskObjects) -> None:
    value, _ = await with_commits(objects)
    agree(objects, value)
    packs = list((objects.path(FOLDER) / "objects" / "pack").iterdir())
    assert sorted(path.suffix for path in packs) == [".idx", ".pack"]
    assert {path.stat().st_mode & 0o777 for path in packs} == {0o444}


async def test_applying_a_change_twice_has_no_further_effect(objects: DiskObjects) -> None:
    before = await created(objects)
    things = history()
    async with await receive(objects, pack_of(*things)) as received:
        change = moved(before, {MAIN: things[-1].oid}, received.packs)
        value = await apply(objects, before, change, received.inline)
        assert await apply(objects, before, change, received.inline) == value
    agree(objects, value)
    create = creation(register())
    await objects.apply((create,), register().applied(create), ())
    assert refs_by_git(objects.path(FOLDER)) == refs_of(value)


@pytest.mark.parametrize("count", [1, repositories.LOOSE_REFS_MAX * 2, 5])
async def test_loose_and_packed_refs_are_created_moved_and_deleted(
    objects: DiskObjects, count: int
) -> None:
    value, commits = await with_commits(objects)
    names = [f"refs/heads/topic/{number}" for number in range(count)]
    value = await apply(objects, value, moved(value, dict.fromkeys(names, commits[0])))
    agree(objects, value)
    value = await apply(objects, value, moved(value, dict.fromkeys(names, commits[1])))
    agree(objects, value)
    value = await apply(objects, value, moved(value, {names[0]: None}))
    agree(objects, value)
    value = await apply(
        objects,
        value,
        moved(value, dict.fromkeys(names[1:], None)) if count > 1 else moved(value, {}),
    )
    agree(objects, value)


async def test_a_change_can_move_head_without_updating_any_ref(objects: DiskObjects) -> None:
    value, commits = await with_commits(objects)
    value = await apply(objects, value, moved(value, {"refs/heads/develop": commits[0]}))
    asked = replace(change_of(value).requests[0], head=RefName("refs/heads/develop"))
    value = await apply(objects, value, replace(change_of(value), requests=(asked,)))
    assert value.head == "refs/heads/develop"
    agree(objects, value)


async def test_a_deleted_packed_ref_does_not_reappear(objects: DiskObjects) -> None:
    value, commits = await with_commits(objects)
    names = [f"refs/tags/v{number}" for number in range(30)]
    value = await apply(objects, value, moved(value, dict.fromkeys(names, commits[0])))
    value = await apply(objects, value, moved(value, {names[3]: commits[1]}))
    value = await apply(objects, value, moved(value, {names[3]: None}))
    agree(objects, value)


async def test_a_branch_can_be_replaced_by_a_folder_of_branches_and_vice_versa(
    objects: DiskObjects,
) -> None:
    value, commits = await with_commits(objects)
    value = await apply(objects, value, moved(value, {"refs/heads/a": commits[0]}))
    value = await apply(
        objects, value, moved(value, {"refs/heads/a": None, "refs/heads/a/b/c": commits[0]})
    )
    agree(objects, value)
    value = await apply(
        objects, value, moved(value, {"refs/heads/a/b/c": None, "refs/heads/a": commits[1]})
    )
    agree(objects, value)
    (objects.path(FOLDER) / "refs" / "heads" / "empty" / "folder").mkdir(parents=True)
    value = await apply(objects, value, moved(value, {"refs/heads/empty": commits[0]}))
    agree(objects, value)


async def test_loose_refs_are_packed_after_many_small_pushes(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repositories, "LOOSE_REFS_MAX", 5)
    value, commits = await with_commits(objects)
    for number in range(9):
        value = await apply(
            objects, value, moved(value, {f"refs/heads/b{number}": commits[0]}, txn=f"t{number}")
        )
    agree(objects, value)
    loose = [path for path in (objects.path(FOLDER) / "refs").rglob("*") if path.is_file()]
    assert len(loose) <= 5


async def test_a_ref_name_longer_than_the_file_name_limit_does_not_block_writes(
    objects: DiskObjects,
) -> None:
    value, commits = await with_commits(objects)
    value = await apply(objects, value, moved(value, {"refs/heads/" + "x" * 255: commits[0]}))
    await objects.write_refs(value)
    value = await apply(objects, value, moved(value, {"refs/heads/" + "x" * 255: None}))
    agree(objects, value)


async def test_peeled_tags_are_written_for_git(objects: DiskObjects) -> None:
    value, _ = await with_commits(objects)
    target = value.refs[MAIN].oid
    tip = next(thing for thing in history(3) if thing.oid == target)
    label = tag(tip)
    value = await pushed(objects, value, pack_of(label), {"refs/tags/v1": label.oid}, "tag")
    await objects.write_refs(value)
    assert f"^{target}" in (objects.path(FOLDER) / "packed-refs").read_text()
    agree(objects, value)


@pytest.mark.parametrize(
    "spoil",
    [
        lambda folder: (folder / "refs" / "heads" / "main").write_text("f" * 40 + "\n"),
        lambda folder: (folder / "refs" / "heads" / "main").write_text(""),
        lambda folder: (folder / "refs" / "heads" / "stray").write_text("1" * 40 + "\n"),
        lambda folder: (folder / "refs" / "heads" / "main.lock").write_text("half"),
        lambda folder: (folder / "HEAD").write_text("ref: refs/heads/gone\n"),
        lambda folder: (folder / "HEAD").unlink(),
        lambda folder: (folder / "packed-refs").write_text("garbage"),
        lambda folder: (folder / "config").write_text(""),
        lambda folder: shutil.rmtree(folder / "refs"),
        lambda folder: (folder / "refs" / "heads" / "link").symlink_to("/etc/passwd"),
    ],
)
async def test_materialise_repairs_any_damage_to_refs_and_config(
    objects: DiskObjects, spoil: Callable[[Path], Any]
) -> None:
    value, _ = await with_commits(objects)
    spoil(objects.path(FOLDER))
    await objects.write_refs(value)
    agree(objects, value)
    await objects.write_refs(value)
    agree(objects, value)


async def test_materialise_creates_missing_repositories_and_removes_deleted_ones(
    objects: DiskObjects, tmp_path: Path
) -> None:
    value = register().applied(creation(register()))
    await objects.write_refs(value)
    agree(objects, value)
    await objects.write_refs(value.applied(deletion(value)))
    assert not objects.path(FOLDER).exists()
    await objects.write_refs(register())


async def test_reapplying_a_change_recovers_from_a_crash_at_any_step(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Simulates a crash before each file rename in ``node.storage``, one rename at a time."""
    value, commits = await with_commits(objects)
    value = await apply(objects, value, moved(value, {"refs/heads/gone": commits[0]}, txn="before"))
    folder = objects.path(FOLDER)
    kept = tmp_path / "kept"
    shutil.copytree(folder, kept)
    things = history(1, b"next")
    real = os.replace
    async with await receive(objects, pack_of(*things)) as received:
        updates = {MAIN: things[-1].oid, "refs/heads/new": commits[0], "refs/heads/gone": None}
        change = moved(value, updates, received.packs)
        after = value.applied(change)
        for step in range(4):
            shutil.rmtree(folder)
            shutil.copytree(kept, folder)
            left = step

            def replace(path: str, target: str) -> None:
                nonlocal left
                if left == 0:
                    raise OSError("died")
                left -= 1
                real(path, target)

            monkeypatch.setattr(os, "replace", replace)
            with pytest.raises(DiskRefused):
                await objects.apply((change,), after, received.inline)
            monkeypatch.setattr(os, "replace", real)
            assert "error" not in git("-C", folder, "fsck", "--strict")
            await objects.cleanup.tidy(FOLDER, at_start=True)
            await objects.apply((change,), after, received.inline)
            agree(objects, after)


async def test_bytes_lost_in_a_power_cut_are_written_again(objects: DiskObjects) -> None:
    before = await created(objects)
    things = history()
    async with await receive(objects, pack_of(*things)) as received:
        change = moved(before, {MAIN: things[-1].oid}, received.packs)
        after = await apply(objects, before, change, received.inline)
        for path in (objects.path(FOLDER) / "objects" / "pack").iterdir():
            size = path.stat().st_size
            path.unlink()
            path.write_bytes(bytes(size))
        await apply(objects, before, change, received.inline)
    agree(objects, after)


async def test_a_change_with_missing_objects_is_refused_and_moves_no_ref(
    objects: DiskObjects,
) -> None:
    value, _ = await with_commits(objects)
    nowhere = PackRef("pack-" + "a" * 40, "b" * 64, 99, "c" * 64, 99)  # type: ignore[arg-type]
    change = moved(value, {MAIN: Oid("d" * 40)}, [nowhere])
    with pytest.raises(DiskRefused, match="objects are missing"):
        await objects.apply((change,), value.applied(change), ())
    agree(objects, value)


async def test_two_repositories_can_share_one_staged_pack(objects: DiskObjects) -> None:
    things = history(1, os.urandom(LARGE_BYTES))
    other = RepositoryName("alice", "other")
    mine = await created(objects)
    theirs = await created(objects, other)
    async with await receive(objects, pack_of(*things)) as received:
        await received.promote()
    for value in (mine, theirs):
        change = moved(value, {MAIN: things[-1].oid}, received.packs)
        assert await objects.missing(change) == ()
        agree(objects, await apply(objects, value, change))
        assert await objects.missing(change) == ()


async def test_sync_covers_every_modified_file_and_folder(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    value, _ = await with_commits(objects)
    synced: set[Path] = set()
    real = write_tracker.fsync

    def fsync(path: Path) -> None:
        synced.add(Path(path))
        real(path)

    monkeypatch.setattr("node.storage.git.write_tracker.fsync", fsync)
    await objects.sync(FOLDER)
    folder = objects.path(FOLDER)
    files = {path for path in folder.rglob("*") if path.is_file()}
    assert {
        folder.parent.parent,
        folder.parent,
        folder,
        folder / "refs" / "heads",
        folder / "objects" / "pack",
    } <= synced
    assert files <= synced
    synced.clear()
    await objects.sync(FOLDER)
    assert synced == set()
    await apply(objects, value, moved(value, {"refs/heads/x/y": value.refs[MAIN].oid}))
    await objects.sync(FOLDER)
    heads = folder / "refs" / "heads"
    assert {heads, heads / "x", heads / "x" / "y"} <= synced
    assert folder / "config" not in synced


async def test_the_next_sync_includes_the_files_of_a_failed_sync(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    await created(objects)
    real = write_tracker.fsync
    monkeypatch.setattr("node.storage.git.write_tracker.fsync", lambda path: os.fsync(9999))
    with pytest.raises(DiskRefused):
        await objects.sync(FOLDER)
    synced: list[Path] = []

    def fsync(path: Path) -> None:
        synced.append(Path(path))
        real(path)

    monkeypatch.setattr("node.storage.git.write_tracker.fsync", fsync)
    await objects.sync(FOLDER)
    assert objects.path(FOLDER) / "config" in synced


async def test_a_sync_waits_for_a_concurrent_sync_of_the_same_files(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A repair syncs concurrently with the node's own syncs.
    When either sync returns, the files must be durable."""
    await created(objects)
    begun = threading.Event()
    go_on = threading.Event()

    def fsync(path: Path) -> None:
        begun.set()
        assert go_on.wait(10)

    monkeypatch.setattr("node.storage.git.write_tracker.fsync", fsync)
    first = asyncio.create_task(objects.sync(FOLDER))
    while not begun.is_set():  # noqa: ASYNC110  (it is set in a thread)
        await asyncio.sleep(0.01)
    second = asyncio.create_task(objects.sync(FOLDER))
    await asyncio.wait([second], timeout=0.3)
    try:
        assert not second.done()
    finally:
        go_on.set()
        await asyncio.gather(first, second)


async def test_dropped_copies_share_the_emptying_of_the_trash_and_leave_nothing_behind(
    objects: DiskObjects, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [RepositoryName("alice", f"r{number}") for number in range(8)]
    for name in names:
        await objects.write_refs(replace(register(), exists=True, name=str(name)))
    dropped = threading.Event()
    runs = []
    empty_trash = repositories.Repositories.empty_trash

    def empty_later(own: repositories.Repositories) -> None:
        dropped.wait()
        runs.append(empty_trash(own))

    monkeypatch.setattr(repositories.Repositories, "empty_trash", empty_later)
    try:
        for name in names:
            await objects.drop(str(name))
    finally:
        dropped.set()
    await objects.close()
    assert len(runs) <= 2
    assert sum(runs) == len(names)
    assert list((tmp_path / "data" / "alice").iterdir()) == []
    assert list((tmp_path / "data" / ".trash").iterdir()) == []
    assert not objects._repositories.writes._touched


async def test_a_deleted_repository_is_removed_and_can_be_created_again(
    objects: DiskObjects, tmp_path: Path
) -> None:
    value, _ = await with_commits(objects)
    gone = await apply(objects, value, deletion(value))
    assert not objects.path(FOLDER).exists()
    await objects.sync(FOLDER)
    await objects.apply((deletion(value),), gone, ())
    other = RepositoryName("Alice", "Project")
    again = creation(gone, other)
    value = await apply(objects, gone, again)
    agree(objects, value)
    assert await objects.missing(change_of(value)) == ()
    await objects.close()
    assert list((tmp_path / "data" / ".trash").iterdir()) == []


async def test_symlinks_are_not_followed_out_of_the_repository(
    objects: DiskObjects, tmp_path: Path
) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (tmp_path / "data" / "alice").symlink_to(outside)
    with pytest.raises(StorageError, match="symbolic link"):
        await created(objects)
    assert list(outside.iterdir()) == []
    with pytest.raises(StorageError, match="symbolic link"):
        await objects.reader.size_bytes(FOLDER)


@pytest.mark.parametrize(
    "name", ["../x", "a/../b", ".quarantine/x", "a", "a/b/c", "a/.git", "a/b.lock", ""]
)
async def test_an_invalid_repository_name_is_never_turned_into_a_path(
    objects: DiskObjects, name: str
) -> None:
    with pytest.raises(BadRepositoryName):
        objects.path(name)


async def test_the_size_is_reported_only_for_an_existing_repository(objects: DiskObjects) -> None:
    with pytest.raises(RepositoryAbsent):
        await objects.reader.size_bytes(FOLDER)
    await with_commits(objects)
    assert await objects.reader.size_bytes(FOLDER) > 500
    assert objects.free_bytes() > 0


async def test_refs_with_odd_names_are_kept(objects: DiskObjects) -> None:
    value, commits = await with_commits(objects)
    names = [
        "refs/heads/ünïcode/❤",
        "refs/heads/a-b.c_d+e=f,g%h",
        "refs/notes/commits",
        "refs/heads/HEAD",
    ]
    value = await apply(objects, value, moved(value, dict.fromkeys(names, commits[0])))
    assert refs_by_git_bytes(objects.path(FOLDER)) == {
        **dict.fromkeys(names, commits[0]),
        MAIN: value.refs[MAIN].oid,
    }
    await objects.write_refs(value)
    assert len(refs_by_git_bytes(objects.path(FOLDER))) == 5


def refs_by_git_bytes(folder: Path) -> dict[RefName, str]:
    return {RefName(ref): oid for ref, oid in refs_by_git(folder).items()}


async def test_many_packs_get_a_multi_pack_index_and_stay_intact(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_module, "NEW_PACKS", 4)
    value = await created(objects)
    parent = None
    for number in range(9):
        things = history(1, b"%d" % number, parent)
        parent = things[-1]
        value = await pushed(objects, value, pack_of(*things), {MAIN: parent.oid}, f"t{number}")
        await objects.sync(FOLDER)
    packs = objects.path(FOLDER) / "objects" / "pack"
    assert (packs / "multi-pack-index").is_file()
    assert len(list(packs.glob("*.pack"))) == 9
    assert git("-C", objects.path(FOLDER), "rev-list", "--count", "main").strip() == "9"
    agree(objects, value)
