"""A large repository keeps a bitmap through all changes to its packs (K5).
Runs on a full node with real git."""

import asyncio
import os
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.access.rules import Credential
from node.maintenance.housekeeping import obsolete_packs, pack_scheduler
from node.ports.errors import PackRefused
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.register import Register
from node.replica import syncer
from node.service.write.command import Command
from node.storage.git.packs import repacker
from node.storage.git.packs.multi_pack_index import (
    beside_index,
    bitmap_of,
    has_valid_trailer,
    named_in_index,
)
from node.storage.git.process import GitLimits
from node.storage.git.read.upload_pack import SETTINGS
from node.storage.git.store import DiskObjects
from tests.support.in_process.repacked import files_of, pack_files, push
from tests.support.in_process.runtime import A, InProcessCluster, one_repository, push_to
from tests.support.values.git import MAIN, NAME, Thing, git, history
from tests.support.waiting import until

LARGE: dict[str, Any] = {"bitmap_objects": 600, "replaced_packs_keep_s": 0.05}


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(syncer, "SYNC_DELAY_S", 0.02)
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    monkeypatch.setattr(obsolete_packs, "BITMAP_LATER_S", 0.02)
    monkeypatch.setattr(repacker, "NICE", 0)


async def grown(cluster: InProcessCluster, parent: Thing | None, commits: int) -> Thing:
    things = history(commits, parent.raw if parent else b"", parent)
    await push(cluster, A, MAIN, parent, things)
    return things[-1]


async def covered(cluster: InProcessCluster, packs: int) -> Path:
    """Waits until the repository has ``packs`` packs, all covered by one bitmap.
    Then verifies the bitmap with git."""
    replica = await cluster[A].replica()
    folder = cluster[A].store.path(str(NAME))

    def done() -> bool:
        listed = replica.register
        tidy = len(listed.packs) == packs and pack_files(folder) == files_of(listed)
        return tidy and named_in_index(folder) == set(listed.packs) and bool(bitmap_of(folder))

    await until(done, every_s=0.02)
    await until(
        lambda: (
            sum(path.suffix == ".bitmap" for path in beside_index(folder / "objects" / "pack")) == 1
        )
    )
    git("-C", folder, "rev-list", "--test-bitmap", MAIN)
    assert "missing" not in git("-C", folder, "fsck", "--strict")
    return folder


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


async def test_the_regular_index_rewrite_keeps_the_bitmap(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        await grown(cluster, None, 300)
        folder = await covered(cluster, 1)
        before = bitmap_of(folder)
        store = cluster[A].store
        assert store._repositories.indexes.index_packs(store._git, str(NAME)) == ""
        assert bitmap_of(folder) == before


async def test_a_sweep_does_not_wait_for_the_next_bitmap(tmp_path: Path) -> None:
    async with one_repository(
        (A,), disks=tmp_path, **{**LARGE, "replaced_packs_keep_s": 0.5}
    ) as cluster:
        await grown(cluster, None, 300)
        gone = history(100, b"gone")
        await push(cluster, A, "refs/heads/gone", None, gone)
        folder = await covered(cluster, 2)
        bench = cluster[A].store.repacker
        make = bench.make_bitmap
        seen = []

        async def watched(register: Register) -> None:
            seen.append(
                gone[-1].oid
                in git("-C", folder, "cat-file", "--batch-all-objects", "--batch-check")
            )
            await make(register)

        bench.make_bitmap = watched
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        await cluster[A].service.writes.mark(NAME, by=Credential(), now=True)
        await covered(cluster, 1)
        assert set(seen) == {False}, (
            "one that is late gives way to the deletion, and is begun again"
        )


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
        await cluster[A].service.writes.mark(NAME, by=Credential(), now=True)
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
        await cluster[A].service.writes.mark(NAME, by=Credential(), now=True)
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


async def test_a_clone_receives_the_base_of_every_delta(tmp_path: Path) -> None:
    """After a force push from a shallow clone, the largest pack is thin and has deltas against an
    unreachable blob."""
    work = tmp_path / "work"
    text = "".join(f"{number**7}\n" for number in range(500))
    git("init", "--quiet", work)

    async def pushed(old: Oid, *amend: str) -> Oid:
        git("-C", work, "add", "--all")
        git(
            "-C",
            work,
            "-c",
            "user.name=a",
            "-c",
            "user.email=a@b",
            "commit",
            "--quiet",
            "--message=m",
            *amend,
        )
        new = Oid(git("-C", work, "rev-parse", "HEAD").strip())
        words = ["git", "pack-objects", "--revs", "--stdout", "--thin", "--shallow", "--quiet"]
        excluded = f"^{old}\n" if old != ZERO_OID else ""
        tips = f"{new}\n" + excluded
        made = await asyncio.to_thread(
            subprocess.run, words, cwd=work, input=tips.encode(), capture_output=True, check=True
        )
        outcome = await push_to(
            cluster[A].service, NAME, [Command(RefName(MAIN), old, new)], made.stdout
        )
        assert outcome.kind is OutcomeKind.COMMITTED
        return new

    (tmp_path / "disks").mkdir()
    async with one_repository((A,), disks=tmp_path / "disks", **LARGE) as cluster:
        (work / "a").write_text(text)
        first = await pushed(ZERO_OID)
        (work / "a").write_text(f"{text}more\n")
        for number in range(800):
            (work / f"f{number}").write_text(str(number))
        await pushed(first, "--amend")
        server = " ".join(
            ["git", *(f"-c {key}={value}" for key, value in SETTINGS.items()), "upload-pack"]
        )
        git(
            "clone",
            "--quiet",
            "--bare",
            "--upload-pack",
            server,
            f"file://{await covered(cluster, 2)}",
            tmp_path / "clone",
        )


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
