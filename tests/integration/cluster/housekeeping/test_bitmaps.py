"""A large repository keeps a bitmap through all changes to its packs (K5).
Runs on a full node with real git."""

import asyncio
import os
import subprocess
import time
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from node.cluster.housekeeping import indexes, obsolete_packs
from node.cluster.housekeeping.indexes import Indexes
from node.common.backoff import Backoff
from node.common.ports.errors import PackRefused
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.storage.git.packs import repacker
from node.storage.git.packs.multi_pack_index import (
    bitmap_of,
    has_valid_trailer,
    named_in_index,
)
from node.storage.git.packs.pack_reuse import ALLOWED, may_reuse
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.in_process.indexed import LARGE, covered, grown, hurry
from tests.support.in_process.repacked import files_of, pack_files, push
from tests.support.in_process.runtime import A, InProcessCluster, one_repository
from tests.support.values.git import NAME, history
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    hurry(monkeypatch)


async def test_a_bitmap_is_built_and_rebuilt_as_the_repository_grows(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, join_packs=5, **LARGE) as cluster:
        with capture_logs() as logs:
            tip = await grown(cluster, await grown(cluster, None, 10), 1000)
            await covered(cluster, 2)
            tip = await grown(cluster, tip, 200)
            await covered(cluster, 3)
            await grown(cluster, await grown(cluster, tip, 1), 1)
            await covered(cluster, 2)
        assert [line["event"] for line in logs if line["event"].startswith("bitmap")] == [
            "bitmap made"
        ] * 3
        assert not [line for line in logs if line["log_level"] in ("warning", "error")]


async def test_a_bitmap_leaves_out_the_records_of_pull_requests(tmp_path, monkeypatch):
    records = "refs/heads/records"  # no client may push to the real ones
    monkeypatch.setattr(repacker, "PULLS_PREFIX", records)
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        await push(cluster, A, records, None, history(1, b"record"))
        await grown(cluster, None, 300)
        folder = await covered(cluster, 2)
        command = ["git", "-C", folder, "rev-list", "--test-bitmap", records]
        tested = await asyncio.to_thread(subprocess.run, command, capture_output=True, check=False)
        assert tested.returncode


async def test_the_regular_index_rewrite_keeps_the_bitmap(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        await grown(cluster, None, 300)
        folder = await covered(cluster, 1)
        before = bitmap_of(folder)
        store = cluster[A].store
        assert store._repositories.indexes.index_packs(store._git, str(NAME)) == ""
        assert bitmap_of(folder) == before


async def test_a_collection_renews_the_bitmap_before_it_hides_the_old_packs(tmp_path: Path) -> None:
    async with one_repository(
        (A,), disks=tmp_path, **{**LARGE, "replaced_packs_keep_s": 600.0}
    ) as cluster:
        await grown(cluster, None, 300)
        gone = history(100, b"gone")
        await push(cluster, A, "refs/heads/gone", None, gone)
        folder = await covered(cluster, 2)
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        indexed = watch_hiding(cluster, folder)
        await cluster[A].service.writes.start_gc(NAME, by=Credential(), now=True)
        await until(lambda: indexed, every_s=0.02)
        assert indexed == [set((await cluster[A].replica()).register.packs)]


async def test_a_repack_keeps_the_bitmap_while_another_index_is_built(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with one_repository((A,), disks=tmp_path, join_packs=3, **LARGE) as cluster:
        tip = await grown(cluster, await grown(cluster, None, 150), 150)
        folder = await covered(cluster, 2)
        indexed = watch_hiding(cluster, folder)
        replica = await cluster[A].replica()
        with monkeypatch.context() as patch:
            patch.setattr(Indexes, "busy", True)
            await grown(cluster, tip, 150)
            await until(lambda: len(replica.register.packs) == 1 and indexed, every_s=0.02)
        await covered(cluster, 1)
        assert all(indexed)


def watch_hiding(cluster: InProcessCluster, folder: Path) -> list[set[str]]:
    """Records which packs the bitmap covers whenever packs are about to be hidden."""
    steps = cluster[A].store.obsolete_packs
    leave_out = steps.leave_out
    indexed = []

    async def watched(name: str, packs: frozenset[str]) -> None:
        await leave_out(name, packs)
        indexed.append(named_in_index(folder) if bitmap_of(folder) else set())

    steps.leave_out = watched
    return indexed


@pytest.mark.long
async def test_a_restart_does_not_extend_the_retention_of_swept_packs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The restarted node does not wait for a bitmap either."""
    monkeypatch.setattr(repacker.DiskRepacker, "make_bitmap", lambda *_: asyncio.Event().wait())
    monkeypatch.setattr(obsolete_packs, "PAGES_S", 0.0)
    async with one_repository(
        (A,), disks=tmp_path, **{**LARGE, "replaced_packs_keep_s": 600.0}
    ) as cluster:
        await grown(cluster, None, 300)
        gone = history(1, b"gone")
        await push(cluster, A, "refs/heads/gone", None, gone)
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        await cluster[A].service.writes.start_gc(NAME, by=Credential(), now=True)
        folder = cluster[A].store.path(str(NAME))
        await until(
            lambda: sum(file.endswith(".idx") for file in pack_files(folder)) == 1, 60, every_s=0.02
        )
        await cluster[A].release().stop()
        for hidden in folder.glob("objects/pack/*.replaced"):
            os.utime(hidden, (time.time() - 596,) * 2)
        cluster[A].store = DiskObjects(tmp_path / A, GitLimits(free_bytes_min=0))
        await cluster[A].start()
        await until(
            lambda: not any(file.endswith(".replaced") for file in pack_files(folder)),
            60,
            every_s=0.02,
        )


@pytest.mark.long
async def test_a_hanging_bitmap_build_does_not_block_the_deletion_of_swept_packs(
    tmp_path: Path,
) -> None:
    async with InProcessCluster(
        (A,), disks=tmp_path, **{**LARGE, "replaced_packs_keep_s": 1.5}
    ) as cluster:
        begun = []

        async def endless(register: Register) -> None:
            begun.append(register.marked)
            await asyncio.Event().wait()

        cluster[A].store.repacker.make_bitmap = endless
        await cluster.create()
        await grown(cluster, None, 300)
        gone = history(1, b"gone")
        await push(cluster, A, "refs/heads/gone", None, gone)
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        await until(lambda: begun)
        await cluster[A].service.writes.start_gc(NAME, by=Credential(), now=True)
        replica = await cluster[A].replica()
        folder = cluster[A].store.path(str(NAME))
        await until(
            lambda: (
                len(replica.register.packs) == 1
                and pack_files(folder) == files_of(replica.register)
            ),
            30,
            0.02,
        )
        await until(lambda: begun[-1], every_s=0.02)


async def test_a_bitmap_of_an_older_release_is_rebuilt_to_allow_reuse(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        await grown(cluster, None, 300)
        folder = await covered(cluster, 1)
        bitmap_of(folder).with_suffix(ALLOWED).unlink()
        assert not may_reuse(folder, (2, 39))
        cluster[A].runtime.integrity.begin(None)
        await until(lambda: may_reuse(folder, (2, 39)), every_s=0.02)
        assert not may_reuse(folder, (2, 45))


async def test_a_failed_build_is_retried_without_a_further_push(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(indexes, "RETRY", Backoff(0.2, 0.2))
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        bench = cluster[A].store.repacker

        async def failing_once(_: Register) -> None:
            del bench.make_bitmap
            raise PackRefused("out of memory")

        bench.make_bitmap = failing_once
        await grown(cluster, None, 300)
        await covered(cluster, 1)
        assert bench.make_bitmap is not failing_once


async def test_a_damaged_bitmap_is_detected_and_rebuilt(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        await grown(cluster, None, 300)
        bitmap = bitmap_of(await covered(cluster, 1))
        assert bitmap is not None
        content = bytearray(bitmap.read_bytes())
        content[len(content) // 2] ^= 1
        os.chmod(bitmap, 0o644)
        bitmap.write_bytes(content)
        cluster[A].runtime.integrity.begin(None)
        await until(lambda: not bitmap.exists() or has_valid_trailer(bitmap))
        anew = bitmap_of(await covered(cluster, 1))
        assert anew is not None
        assert has_valid_trailer(anew)


async def test_a_failed_bitmap_build_does_not_delay_repacks(tmp_path: Path) -> None:
    async def failing(_: object) -> None:
        raise PackRefused("out of memory")

    async with InProcessCluster((A,), disks=tmp_path, join_packs=3, **LARGE) as cluster:
        cluster[A].store.repacker.make_bitmap = failing
        await cluster.create()
        replica = await cluster[A].replica()
        folder = cluster[A].store.path(str(NAME))
        with capture_logs() as logs:
            await grown(cluster, await grown(cluster, await grown(cluster, None, 300), 1), 1)
            await until(
                lambda: (
                    len(replica.register.packs) < 3
                    and pack_files(folder) == files_of(replica.register)
                )
            )
        assert [line["reason"] for line in logs if line["event"] == "bitmap not made"] == [
            "out of memory"
        ]
