"""Startup removes the files that a crash leaves behind, and nothing else."""

import asyncio
from pathlib import Path

import pytest

from node.common.ports.objects import ObjectStore
from node.protocol.model.names import RepositoryName
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.in_process.insides import remembered_repositories
from tests.support.values.git import MAIN, NAME, created, git, history, pack_of, pushed


async def test_cleanup_removes_leftover_files_without_damaging_the_repository(
    objects: DiskObjects, tmp_path: Path
) -> None:
    things = history()
    await pushed(objects, await created(objects), pack_of(*things), {MAIN: things[-1].oid}, "one")
    folder = objects.path(str(NAME))
    data = tmp_path / "data"
    while list((data / ".quarantine").iterdir()):  # noqa: ASYNC110 - a thread removes the push's own
        await asyncio.sleep(0.01)
    before = sorted(path for path in folder.rglob("*"))
    for name in (
        "refs/heads/main.lock",
        "packed-refs.lock",
        "HEAD.lock",
        "objects/pack/tmp_pack_x",
        "objects/tmp_obj_y",
    ):
        (folder / name).write_text("half")
    (data / ".quarantine" / "push-1" / "pack").mkdir(parents=True)
    (data / ".quarantine" / ".create-1").mkdir()
    used = "a" * 64
    unused = "b" * 64
    for name in (
        f"{used}.pack",
        f"{used}.idx",
        f"{used}.pack.part",
        f"{unused}.pack",
        f"{unused}.idx",
        f"{unused}.idx.part",
    ):
        (data / ".stage" / name).write_text("x")
    (data / ".trash" / "alice--old.git-1" / "objects").mkdir(parents=True)
    assert await objects.cleanup.remove_leftovers({used}) == {
        "quarantines": 2,
        "stages": 1,
        "trash": 1,
    }
    assert await objects.cleanup.tidy(str(NAME), at_start=False) == {}, (
        "this process may be writing them"
    )
    assert await objects.cleanup.tidy(str(NAME), at_start=True) == {"locks": 3, "temporaries": 2}
    assert sorted(path for path in folder.rglob("*")) == before
    assert len(list((data / ".stage").iterdir())) == 3
    assert list((data / ".quarantine").iterdir()) == list((data / ".trash").iterdir()) == []
    assert "error" not in git("-C", folder, "fsck", "--strict")
    assert sum((await objects.cleanup.remove_leftovers({used})).values()) == 0


async def test_folders_with_the_same_name_are_found_regardless_of_case(
    objects: DiskObjects,
) -> None:
    for name in ("alice/Project", "Alice/pROJECT", "alice/other"):
        await created(objects, RepositoryName.parse(name))
    assert sorted(await objects.cleanup.namesakes(NAME.key)) == ["Alice/pROJECT", "alice/Project"]


async def test_cached_state_about_repositories_is_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.storage.git.repositories.REMEMBERED_MAX", 2)
    monkeypatch.setattr("node.storage.git.locations.REMEMBERED_MAX", 2)
    objects = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
    things = history()
    try:
        for name in (RepositoryName("alice", f"P{number}") for number in range(5)):
            value = await created(objects, name)
            await pushed(objects, value, pack_of(*things), {MAIN: things[-1].oid}, name.name)
            await objects.sync(str(name))
            await objects.rewrite_torn(str(name), ())
        sizes = remembered_repositories(objects)
        assert max(sizes.values()) == 2, sizes
    finally:
        await objects.close()


async def test_cleanup_does_not_remove_unrelated_files(
    objects: DiskObjects, tmp_path: Path
) -> None:
    data = tmp_path / "data"
    (data / "journal.db").write_text("truth")
    (data / "keys" / "private").mkdir(parents=True)
    (data / "notes" / "bad name.git").mkdir(parents=True)
    await objects.cleanup.remove_leftovers(set())
    assert [name async for name in objects.cleanup.folders()] == []
    assert (data / "journal.db").read_text() == "truth"
    assert (data / "keys" / "private").is_dir()
    assert (data / "notes" / "bad name.git").is_dir()


def test_the_disk_store_implements_the_object_store_port(objects: DiskObjects) -> None:
    """The assignment makes mypy check that ``DiskObjects`` is an ``ObjectStore``."""
    store: ObjectStore = objects
    assert store.free_bytes() > 0
