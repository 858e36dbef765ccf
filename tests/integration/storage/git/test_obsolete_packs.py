"""Tests each step of removing an obsolete pack, including while git is running or a new change
needs the pack again (K4)."""

import asyncio
import os
import threading
from collections.abc import Collection
from contextlib import aclosing
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.common.ports.object_checker import INDEX_OVER_PACKS
from node.common.ports.object_reader import Export
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.storage.git.packs import obsolete_packs
from node.storage.git.packs.multi_pack_index import NEW_PACKS, named_in_index
from node.storage.git.packs.obsolete_packs import DiskObsoletePacks
from node.storage.git.packs.packfile import EntryKind
from node.storage.git.receive import ref_targets
from node.storage.git.store import DiskObjects
from tests.support.in_process.repacked import all_repacked, files_of, pack_files, with_pushes
from tests.support.in_process.runtime import chunks_of
from tests.support.values.git import MAIN, NAME, blob, change_of, git, history, pack_of, pushed

REPOSITORY = str(NAME)


class Joined:
    """A repository that has a multi-pack index and has just been repacked into a single pack."""

    def __init__(self, objects: DiskObjects, before: Register, after: Register) -> None:
        assert objects.obsolete_packs is not None
        self.obsolete_packs: DiskObsoletePacks = objects.obsolete_packs
        self.objects = objects
        self.before = before
        self.after = after
        self.folder = objects.path(REPOSITORY)
        self.old = frozenset(before.packs)
        self.first = before.needs(0).packs[0]

    async def hide(self, needed: Collection[str] | None = ()) -> None:
        await self.obsolete_packs.leave_out(REPOSITORY, self.old)
        await self.obsolete_packs.remove(self.after, self.old, set(), lambda: needed)

    async def delete(self) -> int:
        return (await self.obsolete_packs.remove(self.after, set(), self.old, lambda: ()))[0]

    async def shown(self) -> set[str]:
        return set((await self.obsolete_packs.survey(REPOSITORY)).shown)


@pytest.fixture
async def joined(objects: DiskObjects) -> Joined:
    before, _ = await with_pushes(objects, 4)
    after = await all_repacked(objects, before)
    git("-C", objects.path(REPOSITORY), "multi-pack-index", "write")
    await objects.checker.trust(REPOSITORY, await objects.checker.suspicion(REPOSITORY))
    return Joined(objects, before, after)


async def test_the_repository_passes_integrity_checks_after_each_removal_step(
    joined: Joined,
) -> None:
    objects = joined.objects
    for step in (
        lambda: joined.obsolete_packs.leave_out(REPOSITORY, joined.old),
        joined.hide,
        joined.delete,
    ):
        await step()
        assert not named_in_index(joined.folder) & joined.old
        assert git("-C", joined.folder, "fsck", "--strict", "--no-progress") == ""
        assert not await objects.checker.suspicion(REPOSITORY)
    assert pack_files(joined.folder) == files_of(joined.after)


async def test_the_age_of_a_hidden_pack_starts_at_zero_when_it_is_hidden(
    joined: Joined, tmp_path: Path
) -> None:
    base = f"{joined.folder}/objects/pack/{joined.first.name}"
    os.utime(f"{base}.idx", (0, 0))
    os.link(f"{base}.idx", tmp_path / "staged")
    await joined.hide()
    await asyncio.sleep(0.3)
    os.unlink(tmp_path / "staged")
    assert 0.25 < (await joined.obsolete_packs.survey(REPOSITORY)).hidden_s[joined.first.name] < 600


async def test_a_pack_owned_by_another_user_can_be_hidden(joined, monkeypatch):
    os.utime(f"{joined.folder}/objects/pack/{joined.first.name}.idx", (0, 0))
    # The error has no file name.
    monkeypatch.setattr(os, "utime", Mock(side_effect=PermissionError(13, "Permission denied")))
    await joined.hide()
    assert (await joined.obsolete_packs.survey(REPOSITORY)).hidden_s[joined.first.name] < 600
    await joined.delete()
    assert pack_files(joined.folder) == files_of(joined.after)


async def test_peers_can_download_a_hidden_pack_but_git_cannot_see_it(joined: Joined) -> None:
    (whole,) = await joined.objects.reader.read_small(REPOSITORY, [joined.first])
    await joined.hide()
    assert "packs: 1\n" in git("-C", joined.folder, "count-objects", "-v")
    assert await joined.objects.reader.read_small(REPOSITORY, [joined.first]) == (whole,)
    index = await joined.objects.reader.open_pack(REPOSITORY, joined.first, True, 0)
    assert index is not None
    assert await chunks_of(index) == whole.index


async def test_a_pack_stays_while_the_multi_pack_index_lists_it(joined: Joined) -> None:
    await joined.obsolete_packs.remove(joined.after, joined.old, set(), lambda: ())
    assert joined.old <= await joined.shown()


async def test_rewriting_the_multi_pack_index_does_not_add_obsolete_packs_back(
    joined: Joined,
) -> None:
    await joined.obsolete_packs.leave_out(REPOSITORY, joined.old)
    register = joined.after
    for number in range(NEW_PACKS):
        thing = blob(b"%d" % number)
        register = await pushed(
            joined.objects, register, pack_of(thing), {"refs/tags/t": thing.oid}, f"more-{number}"
        )
    assert await joined.objects.sync(REPOSITORY) == ""
    assert named_in_index(joined.folder) == set(register.packs)


async def test_a_pack_is_removed_only_if_a_final_check_confirms_that_it_is_unneeded(
    joined: Joined,
) -> None:
    await joined.hide(needed=None)
    assert joined.old <= await joined.shown()
    await joined.hide(needed={joined.first.name})
    assert await joined.shown() == {*joined.after.packs, joined.first.name}


async def test_a_pack_is_kept_if_a_pending_change_relies_on_it(joined: Joined) -> None:
    change = change_of(joined.after, packs=[joined.first])
    assert await joined.objects.missing(change) == ()
    await joined.hide()
    await joined.delete()
    after = joined.after.applied(change)
    await joined.objects.apply((change,), after, ())
    assert pack_files(joined.folder) == files_of(after)


async def test_a_change_that_is_already_on_disk_does_not_pin_its_packs(joined: Joined) -> None:
    await joined.objects.missing(joined.before.needs(0))
    await joined.hide()
    assert await joined.shown() == set(joined.after.packs)


async def test_a_change_does_not_rely_on_a_pack_that_is_being_removed(
    joined: Joined, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pack is first chosen for removal.
    The change then looks it up, and is applied before the removal finishes."""
    began = threading.Event()
    go_on = threading.Event()

    def stalled(folder: Path) -> set[str]:
        began.set()
        assert go_on.wait(10)
        return named_in_index(folder)

    small = await joined.objects.reader.read_small(REPOSITORY, [joined.first])
    monkeypatch.setattr(obsolete_packs, "named_in_index", stalled)
    hiding = asyncio.create_task(joined.hide())
    await asyncio.to_thread(began.wait, 10)
    change = change_of(joined.after, packs=[joined.first])
    missing = await joined.objects.missing(change)
    after = joined.after.applied(change)
    await joined.objects.apply((change,), after, small)
    go_on.set()
    await hiding
    assert missing == (joined.first,)
    assert await joined.shown() == set(after.packs)


async def test_a_hidden_pack_that_is_pushed_again_is_not_deleted(joined: Joined) -> None:
    await joined.hide()
    things = history(1)
    after = await pushed(
        joined.objects,
        joined.after,
        pack_of(*things),
        {"refs/heads/again": things[-1].oid},
        "again",
    )
    assert joined.first.name in after.packs
    assert await joined.delete() == len(joined.old) - 1
    assert pack_files(joined.folder) == files_of(after), "its hidden index is gone"
    assert not await joined.objects.checker.suspicion(REPOSITORY)


async def test_pack_removal_waits_only_for_git_processes_that_were_already_running(
    joined: Joined,
) -> None:
    large = blob(bytes(4 * 1024**2))
    await pushed(
        joined.objects, joined.after, pack_of(large), {"refs/tags/large": large.oid}, "large"
    )
    earlier, later = (
        joined.objects.reader.export(REPOSITORY, Export("blob", large.oid)) for _ in range(2)
    )
    async with aclosing(earlier), aclosing(later):
        await anext(earlier)
        waiting = asyncio.create_task(joined.obsolete_packs.wait_for_readers(REPOSITORY))
        await asyncio.sleep(3 * obsolete_packs.POLL_S)
        await anext(later)
        assert not waiting.done()
        await earlier.aclose()
        await asyncio.wait_for(waiting, 60)


async def test_no_pack_is_removed_while_fsck_runs(
    joined: Joined, monkeypatch: pytest.MonkeyPatch
) -> None:
    await joined.obsolete_packs.leave_out(REPOSITORY, joined.old)
    go_on = threading.Event()
    monkeypatch.setattr("node.storage.git.repair.verify.verify_objects", lambda *_: go_on.wait(10))
    checking = asyncio.create_task(joined.objects.checker.verify_objects(REPOSITORY))
    hiding = asyncio.create_task(
        joined.obsolete_packs.remove(joined.after, joined.old, set(), lambda: ())
    )
    await asyncio.sleep(0.2)
    shown = await joined.shown()
    go_on.set()
    await asyncio.gather(checking, hiding)
    assert joined.old <= shown


async def test_a_push_finds_an_object_even_if_a_pack_is_hidden_during_the_lookup(
    joined: Joined,
) -> None:
    packs = joined.folder / "objects" / "pack"
    with ref_targets.ObjectLookup(
        ObjectFormat.SHA1, [packs], [packs / joined.first.name]
    ) as lookup:
        await joined.hide()
        assert lookup.kind(joined.after.refs[MAIN].oid) is EntryKind.COMMIT


@pytest.mark.parametrize("suffix", [".pack", ".idx"])
async def test_replay_removes_a_partly_written_pack_and_the_multi_pack_index(
    joined: Joined, suffix: str
) -> None:
    torn = joined.folder / "objects" / "pack" / f"{joined.first.name}{suffix}"
    size = torn.stat().st_size
    torn.unlink()
    torn.write_bytes(bytes(size))
    await joined.obsolete_packs.drop_torn(REPOSITORY, joined.after.packs)
    assert await joined.shown() == {*joined.after.packs, *joined.old} - {joined.first.name}
    assert not (joined.folder / INDEX_OVER_PACKS).exists()
    assert git("-C", joined.folder, "fsck", "--no-progress") == ""
