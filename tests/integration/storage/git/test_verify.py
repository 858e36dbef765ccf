"""The scrub's checks on a real repository: which damage to its files is detected, and how it is
repaired."""

import shutil
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from node.common.ports.errors import PackRefused
from node.common.ports.object_checker import Finding
from node.protocol.model.change import PackRef
from node.protocol.model.register import Register
from node.storage.git.store import DiskObjects
from tests.support.values.git import filled, git, refs_by_git, refs_of


async def spend(count: int) -> None:
    return None


def flipped(path: Path, offset: int) -> bytes:
    before = path.read_bytes()
    mode = path.stat().st_mode
    path.chmod(0o644)
    path.write_bytes(before[:offset] + bytes([before[offset] ^ 0x04]) + before[offset + 1 :])
    path.chmod(mode)
    return before


async def test_no_damage_is_found_in_an_intact_repository(objects: DiskObjects) -> None:
    value = await filled(objects)
    assert await objects.checker.verify_refs(value) == []
    assert await objects.checker.verify_objects(value.name) is None


@pytest.mark.parametrize("name", ["HEAD", "config", "refs/heads/new", "refs/heads/b03"])
async def test_any_flipped_byte_in_a_small_file_is_detected_and_repaired(
    objects: DiskObjects, name: str
) -> None:
    value = await filled(objects)
    path = objects.path(value.name) / name
    for offset in range(len(path.read_bytes())):
        before = flipped(path, offset)
        assert await objects.checker.verify_refs(value), f"{name} at {offset}"
        path.write_bytes(before)
    flipped(path, 3)
    await objects.repairer.repair_refs(value)
    assert await objects.checker.verify_refs(value) == []
    assert refs_by_git(objects.path(value.name)) == refs_of(value)


async def test_damage_to_packed_refs_is_detected_unless_a_loose_ref_overrides_it(
    objects: DiskObjects,
) -> None:
    value = await filled(objects)
    folder = objects.path(value.name)
    path = folder / "packed-refs"
    content = path.read_bytes()
    loose = [
        b" " + str(each.relative_to(folder)).encode() + b"\n"
        for each in (folder / "refs").rglob("*")
        if each.is_file()
    ]
    overridden = {
        at
        for name in loose
        if name in content
        for at in range(content.index(name) - 40, content.index(name))
    }
    assert overridden
    unseen = 0
    for offset in range(0, len(content), 7):
        before = flipped(path, offset)
        if not await objects.checker.verify_refs(value):
            assert offset in overridden, f"packed-refs at {offset}"
            assert refs_by_git(folder) == refs_of(value), "and git does not see it either"
            unseen += 1
        path.write_bytes(before)
    assert unseen <= len(overridden)
    flipped(path, len(content) // 2)
    await objects.repairer.repair_refs(value)
    assert await objects.checker.verify_refs(value) == []


async def test_a_ref_name_with_invalid_utf8_is_reported_in_encodable_text(
    objects: DiskObjects,
) -> None:
    value = await filled(objects)
    path = objects.path(value.name) / "packed-refs"
    content = path.read_bytes()
    path.write_bytes(content.replace(b"refs/heads/b07", b"refs/heads\x8ab07"))
    found = await objects.checker.verify_refs(value)
    assert found
    assert all(str(finding).encode() for finding in found)
    await objects.repairer.repair_refs(value)
    assert await objects.checker.verify_refs(value) == []


def _ghost(folder: Path) -> None:
    (folder / "refs/heads/ghost").write_text("0" * 39 + "1\n")


def _gone(folder: Path) -> None:
    (folder / "refs/heads/new").unlink()


def _link(folder: Path) -> None:
    (folder / "HEAD").unlink()
    (folder / "HEAD").symlink_to("config")


def _folder(folder: Path) -> None:
    (folder / "packed-refs").unlink()
    (folder / "packed-refs").mkdir()


def _no_refs(folder: Path) -> None:
    shutil.rmtree(folder / "refs")


def _shallow(folder: Path) -> None:
    (folder / "shallow").write_text("0" * 39 + "1\n")


def _alternates(folder: Path) -> None:
    (folder / "objects/info").mkdir()
    (folder / "objects/info/alternates").write_text("/elsewhere\n")


HARMS = [_ghost, _gone, _link, _folder, _no_refs, _shallow, _alternates, shutil.rmtree]


@pytest.mark.parametrize("harm", HARMS, ids=lambda harm: harm.__name__)
async def test_wrong_or_missing_files_are_detected_and_repaired(
    objects: DiskObjects, harm: Callable[[Path], None]
) -> None:
    value = await filled(objects)
    folder = objects.path(value.name)
    harm(folder)
    assert await objects.checker.verify_refs(value)
    await objects.repairer.repair_refs(value)
    assert await objects.checker.verify_refs(value) == []


async def test_leftover_files_of_a_deleted_repository_are_detected(objects: DiskObjects) -> None:
    value = await filled(objects)
    from dataclasses import replace

    gone = replace(value, exists=False, refs={})
    assert [finding.part for finding in await objects.checker.verify_refs(gone)] == ["repository"]
    await objects.repairer.repair_refs(gone)
    assert await objects.checker.verify_refs(gone) == []


def pack_here(objects: DiskObjects, value: Register) -> tuple[Path, Path]:
    (path,) = (objects.path(value.name) / "objects" / "pack").glob("*.pack")
    return path, path.with_suffix(".idx")


def ref_of(path: Path, index: Path) -> PackRef:
    from hashlib import sha256

    from node.protocol.model.ids import Digest

    sums = [Digest(sha256(each.read_bytes()).hexdigest()) for each in (path, index)]
    return PackRef(path.stem, sums[0], path.stat().st_size, sums[1], index.stat().st_size)


@pytest.mark.parametrize("part", ["pack", "index"])
async def test_a_repair_downloads_a_damaged_pack_even_if_a_copy_is_staged(
    objects: DiskObjects, part: str
) -> None:
    value = await filled(objects)
    path, index = pack_here(objects, value)
    ref = ref_of(path, index)
    whole = {False: path.read_bytes(), True: index.read_bytes()}
    assert await objects.checker.verify_pack(value.name, ref, spend) is None
    flipped(path if part == "pack" else index, 50)
    found = await objects.checker.verify_pack(value.name, ref, spend)
    assert isinstance(found, Finding)
    assert found.part == part
    assert found.pack == ref

    async def wrong(is_index: bool, offset: int) -> AsyncIterator[bytes]:
        yield whole[is_index][offset:-1] + b"?"

    async def right(is_index: bool, offset: int) -> AsyncIterator[bytes]:
        yield whole[is_index][offset:]

    stage = objects.path(value.name).parent.parent / ".stage"
    for suffix, source in ((".pack", path), (".idx", index)):
        shutil.copy(source, stage / f"{ref.sha256}{suffix}")
    with pytest.raises(PackRefused):
        await objects.repairer.restage(ref, wrong)
    await objects.repairer.restage(ref, right)
    await objects.repairer.restore_pack(value.name, ref)
    assert await objects.checker.verify_pack(value.name, ref, spend) is None
    assert "error" not in git("-C", objects.path(value.name), "fsck", "--strict", "--full")


async def test_a_missing_pack_and_dangling_refs_are_detected(objects: DiskObjects) -> None:
    value = await filled(objects)
    path, index = pack_here(objects, value)
    ref = ref_of(path, index)
    index.unlink()
    found = await objects.checker.verify_pack(value.name, ref, spend)
    assert found is not None
    assert "is absent" in found.detail
    wrong = await objects.checker.verify_objects(value.name)
    assert wrong is not None
    assert wrong.part == "objects"


async def test_the_multi_pack_index_is_checked_and_rebuilt(objects: DiskObjects) -> None:
    value = await filled(objects)
    folder = objects.path(value.name)
    git("-C", folder, "multi-pack-index", "write")
    assert await objects.checker.verify_objects(value.name) is None
    flipped(folder / "objects" / "pack" / "multi-pack-index", 70)
    found = await objects.checker.verify_index(value.name)
    assert found is not None
    assert found.part == "multi-pack-index"
    await objects.repairer.repair_index(value.name)
    assert await objects.checker.verify_index(value.name) is None
    assert await objects.checker.verify_objects(value.name) is None


async def test_unsynced_files_are_synced_before_they_are_rescued(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a power cut could leave the rescued repository without its last packs."""
    value = await filled(objects)
    folder = objects.path(value.name)
    files = {path.relative_to(folder) for path in folder.rglob("*.pack")} | {
        Path("HEAD"),
        Path("objects/pack"),
        Path(),
    }
    synced: list[Path] = []
    monkeypatch.setattr(
        "node.storage.git.repair.rescue.fsync", lambda path: synced.append(Path(path))
    )
    place = Path(await objects.cleanup.rescue(value, "node-3-7"))
    assert {folder / name for name in files} <= set(synced[: synced.index(place.parent)]), (
        "before it gets its new name"
    )


async def test_syncing_a_repository_also_syncs_a_repaired_pack(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A separate sync of the pack could fail.
    The next check would then trust a pack that looks intact but is not durable."""
    value = await filled(objects)
    path, index = pack_here(objects, value)
    ref = ref_of(path, index)
    whole = {False: path.read_bytes(), True: index.read_bytes()}

    async def right(is_index: bool, offset: int) -> AsyncIterator[bytes]:
        yield whole[is_index][offset:]

    await objects.repairer.restage(ref, right)
    synced: list[Path] = []
    monkeypatch.setattr(
        "node.storage.git.write_tracker.fsync", lambda path: synced.append(Path(path))
    )
    await objects.repairer.restore_pack(value.name, ref)
    assert synced == []
    await objects.sync(value.name)
    assert {path, index, path.parent} <= set(synced)


async def test_rescuing_a_repository_takes_it_out_of_service_and_keeps_its_data(
    objects: DiskObjects,
) -> None:
    value = await filled(objects)
    place = Path(await objects.cleanup.rescue(value, "node-3-7"))
    assert not objects.path(value.name).exists()
    expected = {
        ref.replace("refs/", "refs/rescued/node-3-7/", 1): oid
        for ref, oid in refs_of(value).items()
    }
    assert refs_by_git(place) == expected
    assert "error" not in git("-C", place, "fsck", "--strict", "--full")
    assert await objects.cleanup.rescue(value, "again") == ""
    assert await objects.cleanup.remove_leftovers(set())
    assert refs_by_git(place) == expected, "a start sweeps it not away"


@pytest.mark.parametrize("which", [0, 1])
async def test_a_small_pack_is_intact_only_if_both_of_its_files_are_intact(
    objects: DiskObjects, which: int
) -> None:
    value = await filled(objects)
    files = pack_here(objects, value)
    ref = ref_of(*files)
    path = files[which]
    right = path.read_bytes()
    path.chmod(0o644)
    for content in (right, b"?" + right[1:], right + b"?", b""):
        path.write_bytes(content)
        assert await objects.checker.intact_packs(value.name, [ref]) == (
            {ref} if content == right else set()
        )
    path.unlink()
    assert not await objects.checker.intact_packs(value.name, [ref])
