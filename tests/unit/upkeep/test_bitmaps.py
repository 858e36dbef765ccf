"""K5, on a whole node with real git: a large repository has a bitmap, whatever happens to its packs."""

import os
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.access.rules import Credential
from node.ports.errors import PackRefused
from node.replica import applier
from node.storage.git import joinery
from node.storage.git.multi_pack_index import beside_index, bitmap_of, named_in_index, trailed
from node.upkeep import packing, strays
from tests.kit.joined import files_of, pack_files, push
from tests.kit.runtime import A, Cluster, until
from tests.kit.storage import MAIN, NAME, Thing, git, history

LARGE: dict[str, Any] = {"bitmap_objects": 600, "replaced_packs_keep_s": 0.05}


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applier, "SYNC_DELAY_S", 0.02)
    monkeypatch.setattr(packing, "TICK_S", 0.02)
    monkeypatch.setattr(strays, "SYNC_LOOK_S", 0.02)
    monkeypatch.setattr(joinery, "NICE", 0)


async def grown(cluster: Cluster, parent: Thing | None, commits: int) -> Thing:
    things = history(commits, parent.raw if parent else b"", parent)
    await push(cluster, A, MAIN, parent, things)
    return things[-1]


async def covered(cluster: Cluster, packs: int) -> Path:
    """Waits until the repository has so many packs, and one bitmap for exactly these. git finds that bitmap right."""
    replica, folder = await cluster[A].replica(), cluster[A].store.path(str(NAME))

    def done() -> bool:
        listed = replica.register
        tidy = len(listed.packs) == packs and pack_files(folder) == files_of(listed)
        return tidy and named_in_index(folder) == set(listed.packs) and bool(bitmap_of(folder))

    await until(done, every_s=0.02)
    await until(lambda: sum(path.suffix == ".bitmap" for path in beside_index(folder / "objects" / "pack")) == 1)
    git("-C", folder, "rev-list", "--test-bitmap", MAIN)
    assert "missing" not in git("-C", folder, "fsck", "--strict")
    return folder


async def test_it_comes_with_size_and_is_renewed_by_large_pushes_and_joins(tmp_path: Path) -> None:
    async with Cluster((A,), disks=tmp_path, join_packs=5, **LARGE) as cluster:
        await cluster.create()
        with capture_logs() as logs:
            tip = await grown(cluster, await grown(cluster, None, 10), 1000)
            await covered(cluster, 2)
            tip = await grown(cluster, tip, 200)
            await covered(cluster, 3)
            await grown(cluster, await grown(cluster, tip, 1), 1)
            await covered(cluster, 2)
        assert [line["event"] for line in logs if line["event"].startswith("bitmap")] == ["bitmap made"] * 3
        assert not [line for line in logs if line["log_level"] in ("warning", "error")]


async def test_the_regular_rewrite_of_the_index_leaves_it_alone(tmp_path: Path) -> None:
    async with Cluster((A,), disks=tmp_path, **LARGE) as cluster:
        await cluster.create()
        await grown(cluster, None, 300)
        before = bitmap_of(folder := await covered(cluster, 1))
        store = cluster[A].store
        assert store._repositories.index_packs(store._git, str(NAME)) == ""
        assert bitmap_of(folder) == before


async def test_a_sweep_leaves_one_for_what_stays(tmp_path: Path) -> None:
    async with Cluster((A,), disks=tmp_path, **LARGE) as cluster:
        await cluster.create()
        await grown(cluster, None, 300)
        await push(cluster, A, "refs/heads/gone", None, gone := history(100, b"gone"))
        await covered(cluster, 2)
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        await cluster[A].service.mark(NAME, by=Credential(), now=True)
        folder = await covered(cluster, 1)
        assert gone[-1].oid not in git("-C", folder, "cat-file", "--batch-all-objects", "--batch-check")


async def test_a_damaged_one_is_found_and_made_anew(tmp_path: Path) -> None:
    async with Cluster((A,), disks=tmp_path, **LARGE) as cluster:
        await cluster.create()
        await grown(cluster, None, 300)
        bitmap = bitmap_of(await covered(cluster, 1))
        assert bitmap is not None
        content = bytearray(bitmap.read_bytes())
        content[len(content) // 2] ^= 1
        os.chmod(bitmap, 0o644)
        bitmap.write_bytes(content)
        cluster[A].runtime.care.begin(None)
        await until(lambda: not bitmap.exists() or trailed(bitmap))
        anew = bitmap_of(await covered(cluster, 1))
        assert anew is not None
        assert trailed(anew)


async def test_a_failure_is_told_once_and_delays_nothing(tmp_path: Path) -> None:
    async def failing(_: object) -> None:
        raise PackRefused("out of memory")

    async with Cluster((A,), disks=tmp_path, join_packs=3, **LARGE) as cluster:
        cluster[A].store.joinery.make_bitmap = failing
        await cluster.create()
        replica, folder = await cluster[A].replica(), cluster[A].store.path(str(NAME))
        with capture_logs() as logs:
            await grown(cluster, await grown(cluster, await grown(cluster, None, 300), 1), 1)
            await until(lambda: len(replica.register.packs) < 3 and pack_files(folder) == files_of(replica.register))
        assert [line["reason"] for line in logs if line["event"] == "bitmap not made"] == ["out of memory"]
