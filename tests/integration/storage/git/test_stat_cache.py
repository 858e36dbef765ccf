"""The stat cache reports changes made to a repository by other programs, and ignores the node's own
writes."""

import asyncio
import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from node.common.ports.object_checker import INDEX_OVER_PACKS, Suspicion
from node.storage.git.process import GitLimits
from node.storage.git.stat_cache import FOREIGN, StatCache
from node.storage.git.store import DiskObjects
from tests.support.values.git import filled, git, moved

NONE = Suspicion(False)


async def trusted(objects: DiskObjects, name: str) -> None:
    objects._repositories.writes.stat_cache.forget(name)  # as after a restart
    first = await objects.checker.suspicion(name)
    assert first.first
    await objects.checker.trust(name, first)
    assert await objects.checker.suspicion(name) == NONE


@pytest.mark.parametrize("file", ["HEAD", "config"])
async def test_a_repository_that_this_process_has_created_is_watched_from_the_start(
    objects: DiskObjects, file: str
) -> None:
    value = await filled(objects)
    assert await objects.checker.suspicion(value.name) == NONE
    emptied(objects.path(value.name) / file)
    assert set((await objects.checker.suspicion(value.name)).files) == {file}


def test_a_pack_is_compared_only_while_it_has_an_index(tmp_path: Path) -> None:
    (tmp_path / "objects/pack").mkdir(parents=True)
    pack = tmp_path / "objects/pack/pack-1.pack"
    index = pack.with_suffix(".idx")
    cache = StatCache()
    cache.created("name", tmp_path)
    compared = cache.suspicion("name", tmp_path).compared
    pack.write_text("hidden")
    cache.wrote("name", tmp_path, [str(pack)])
    emptied(pack)
    assert cache.suspicion("name", tmp_path).compared == compared

    index.write_text("shown again")
    cache.wrote("name", tmp_path, [str(index)])
    assert set(cache.suspicion("name", tmp_path).files) == {"objects/pack/pack-1.pack"}


async def test_writes_by_the_node_itself_are_not_reported(objects: DiskObjects) -> None:
    value = await filled(objects)
    await trusted(objects, value.name)
    for number in range(40):
        change = moved(
            value,
            {f"refs/heads/c{number % 20}": next(iter(value.refs.values())).oid},
            txn=f"t{number}",
        )
        after = value.applied(change)
        await objects.apply((change,), after, ())
        value = after
        assert await objects.checker.suspicion(value.name) == NONE, number
    await objects.sync(value.name)
    for write in (objects.write_refs, objects.repairer.repair_refs):
        await write(value)
        assert await objects.checker.suspicion(value.name) == NONE
    git("-C", objects.path(value.name), "multi-pack-index", "write")
    assert set((await objects.checker.suspicion(value.name)).files) == {INDEX_OVER_PACKS}, (
        "git called by hand is somebody else"
    )
    await objects.repairer.repair_index(value.name)
    assert await objects.checker.suspicion(value.name) == NONE


async def test_a_repository_is_not_reported_as_modified_during_a_write(
    objects: DiskObjects,
) -> None:
    value = await filled(objects)
    await trusted(objects, value.name)
    seen: list[Suspicion] = []

    async def look() -> None:
        while True:
            seen.append(await objects.checker.suspicion(value.name))

    looking = asyncio.create_task(look())
    for _ in range(50):
        await objects.write_refs(value)
    looking.cancel()
    assert len(seen) > 10
    assert set(map(bool, seen)) == {False}


def emptied(path: Path) -> None:
    path.chmod(0o644)
    os.truncate(path, 0)


def flipped(path: Path) -> None:
    path.chmod(0o644)
    with path.open("r+b") as file:
        byte = file.read(1)
        file.seek(0)
        file.write(bytes([byte[0] ^ 1]))


def replaced(path: Path) -> None:
    """Replaces the file with a copy that has the same timestamps, as a backup tool does."""
    shutil.copy2(path, path.with_name("copy"))
    path.with_name("copy").replace(path)


@pytest.mark.parametrize(
    "harm", [emptied, flipped, replaced, Path.unlink, lambda path: path.chmod(0)]
)
@pytest.mark.parametrize(
    "pattern",
    [
        "HEAD",
        "config",
        "packed-refs",
        "refs/heads/new",
        "objects/pack/*.pack",
        "objects/pack/*.idx",
    ],
)
async def test_every_file_modified_by_another_program_is_reported(
    objects: DiskObjects, pattern: str, harm: Callable[[Path], None]
) -> None:
    value = await filled(objects)
    await trusted(objects, value.name)
    folder = objects.path(value.name)
    path = next(folder.glob(pattern))
    harm(path)
    suspicion = await objects.checker.suspicion(value.name)
    assert set(suspicion.files) == {str(path.relative_to(folder))}
    assert suspicion.packs == ({path.stem} if path.stem.startswith("pack-") else set())
    await objects.checker.trust(value.name, suspicion)
    assert await objects.checker.suspicion(value.name) == NONE


@pytest.mark.parametrize("name", FOREIGN)
async def test_a_stray_file_that_affects_git_is_reported_and_removed(
    objects: DiskObjects, name: str
) -> None:
    value = await filled(objects)
    await trusted(objects, value.name)
    path = objects.path(value.name) / name
    path.parent.mkdir(exist_ok=True)
    path.write_text("x\n")
    assert set((await objects.checker.suspicion(value.name)).files) == {name}
    assert [found.part for found in await objects.checker.verify_refs(value)] == ["config"]
    await objects.repairer.repair_refs(value)
    assert await objects.checker.suspicion(value.name) == NONE
    assert not path.exists()


@pytest.mark.parametrize("name", [".", "objects/pack", "refs"])
async def test_an_unreadable_or_missing_folder_is_detected_and_repaired(
    objects: DiskObjects, name: str
) -> None:
    value = await filled(objects)
    await objects.write_refs(value)  # packs all refs, so that no loose ref remains
    await trusted(objects, value.name)
    folder = objects.path(value.name) / name
    for harm in (
        lambda: folder.chmod(0),
        lambda: folder.rename(objects.path(value.name).with_name("elsewhere")),
    ):
        harm()
        assert name in (await objects.checker.suspicion(value.name)).files
        assert [found.part for found in await objects.checker.verify_refs(value)] == ["repository"]
        await objects.repairer.repair_refs(value)
        assert await objects.checker.verify_refs(value) == []


async def test_a_file_is_not_trusted_if_it_changes_during_the_check(objects: DiskObjects) -> None:
    value = await filled(objects)
    await trusted(objects, value.name)
    head = objects.path(value.name) / "HEAD"
    flipped(head)
    suspicion = await objects.checker.suspicion(value.name)
    emptied(head)
    await objects.checker.trust(value.name, suspicion)
    assert set((await objects.checker.suspicion(value.name)).files) == {"HEAD"}


async def test_a_folder_that_is_missing_or_replaced_by_a_link_is_detected(
    objects: DiskObjects,
) -> None:
    value = await filled(objects)
    await trusted(objects, value.name)
    folder = objects.path(value.name)
    folder.rename(folder.with_name("elsewhere"))
    assert "HEAD" in (await objects.checker.suspicion(value.name)).files
    folder.symlink_to(folder.with_name("elsewhere"))
    assert await objects.checker.suspicion(value.name)


def test_memory_is_bounded(tmp_path: Path) -> None:
    stat_cache = StatCache(files_max=10)
    for number in range(20):
        folder = tmp_path / str(number)
        folder.mkdir()
        (folder / "HEAD").write_text("x")
        stat_cache.suspicion(str(number), folder)
    assert not stat_cache.suspicion("19", tmp_path / "19").files
    assert len(stat_cache._known) == 5, "a folder and a file each"
    written = [str(tmp_path / "19" / f"file-{number}") for number in range(4)]
    for path in written:
        Path(path).touch()
    stat_cache.wrote("19", tmp_path / "19", written)
    assert list(stat_cache._known) == ["17", "18", "19"], "files that are written count too"


async def test_a_modified_pack_is_detected_even_after_a_restart(
    objects: DiskObjects, tmp_path: Path
) -> None:
    value = await filled(objects)
    (pack,) = objects.path(value.name).glob("objects/pack/*.pack")

    async def after_a_start() -> Suspicion:
        again = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
        try:
            found = await again.checker.suspicion(value.name)
            await again.checker.trust(value.name, found)
            assert await again.checker.suspicion(value.name) == NONE
            return found
        finally:
            await again.close()

    assert (await after_a_start()).packs == frozenset()
    flipped(pack)
    assert (await after_a_start()).packs == {pack.stem}
    assert (await after_a_start()).packs == frozenset(), "it was examined, and is trusted as it is"
