"""A large repository is swept in pieces (K3). The tests shrink a piece to 150 kB."""

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.cluster.housekeeping.repack import RepackJob
from node.common.ports.errors import PackRefused
from node.protocol import repack
from node.protocol.consensus.outcome import OutcomeKind
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.in_process import insides
from tests.support.in_process.garbage import (
    SOON,
    TOPIC,
    create,
    held_up,
    mark,
    names,
    short_delays,  # noqa: F401
    swept,
)
from tests.support.in_process.repacked import push
from tests.support.in_process.runtime import A, B, InProcessCluster
from tests.support.values.git import MAIN, NAME, Thing, history
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repack, "PIECE_BYTES", 150_000)


async def filled(cluster: InProcessCluster) -> list[Thing]:
    """Pushes four packs, of which the last three contain garbage. Returns the reachable objects."""
    await cluster.create()
    main = history(1, os.urandom(100_000))
    await push(cluster, A, MAIN, None, main)
    for _ in range(3):
        kept = history(1, os.urandom(70_000), main[-1])
        garbage = history(1, os.urandom(30_000), kept[-1])
        await push(cluster, A, MAIN, main[-1], kept + garbage)
        await push(cluster, A, MAIN, garbage[-1], kept[-1:])
        main += kept
    return main


@pytest.mark.long
async def test_a_sweep_keeps_its_finished_pieces_after_a_restart(tmp_path: Path) -> None:
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        main = await filled(cluster)
        clean = (await cluster.read(A)).needs(0).packs[0]
        collector: Any = insides.garbage_collector(cluster[A].runtime)
        rewrite = collector._rewrite
        rewritten = asyncio.Event()

        async def only_once(*arguments: Any) -> None:
            await rewrite(*arguments)
            rewritten.set()
            await asyncio.Event().wait()

        collector._rewrite = only_once
        with capture_logs() as logs:
            await mark(cluster)
            await asyncio.wait_for(rewritten.wait(), 60)
            halfway = await cluster.read(A)
            pieces = halfway.needs(halfway.marked).packs
            assert len(pieces) == 2
            assert pieces[0] == clean
            assert halfway.marked_packs
            meanwhile = history(1, b"pushed meanwhile\n", main[-1])
            await push(cluster, A, TOPIC, None, meanwhile)
            await cluster[A].release().stop()
            cluster[A].store = DiskObjects(tmp_path / A, GitLimits(free_bytes_min=0))
            await cluster[A].start()
            assert await swept(cluster) == names(*main, *meanwhile)
        after = await cluster.read(A)
        assert [after.packs[piece.name] for piece in pieces] == [
            halfway.packs[piece.name] for piece in pieces
        ]
        assert sum(line["event"] == "sweep piece stored" for line in logs) == 3
        assert after.pack_bytes < 320_000


@pytest.mark.long
async def test_a_second_node_can_finish_a_sweep_after_a_concurrent_push_and_repack(
    tmp_path: Path,
) -> None:
    # No node takes over automatically.
    async with InProcessCluster(disks=tmp_path, join_quiet_s=3600.0, **SOON) as cluster:
        main = await filled(cluster)
        revived = history(1, b"deleted, and pushed again\n", main[-1])
        await push(cluster, A, TOPIC, None, revived)
        await push(cluster, A, TOPIC, revived[-1], [])
        reached, go_on = held_up(insides.garbage_collector(cluster[A].runtime), "_rewrite")
        await mark(cluster)
        await asyncio.wait_for(reached.wait(), 60)
        assert (await create(cluster, B, TOPIC, revived[-1])).kind is OutcomeKind.COMMITTED
        second: Any = insides.garbage_collector(cluster[B].runtime)
        halfway = await cluster.read(B)
        reused, pushed = halfway.needs(halfway.marked).packs
        await RepackJob(second._env.clock, second._replacing).join(halfway, (reused, pushed))
        await second.collect(await cluster.read(B))
        assert await swept(cluster) == names(*main, *revived)

        with capture_logs() as logs:
            go_on.set()
            await until(
                lambda: any(
                    line["event"] in ("packs not swept", "packing called off") for line in logs
                ),
                60,
            )
        assert await swept(cluster) == names(*main, *revived)


async def test_a_piece_with_extra_or_missing_objects_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        main = await filled(cluster)
        packs = (await cluster.read(A)).needs(0).packs
        store = cluster[A].store
        roots = {main[-1].oid}
        assert await (await cluster[A].replica()).write_out(timeout_s=60)
        clean, dirty = packs[:2]
        assert await store.stage_linked(str(NAME), clean)
        assert await store.stage_linked(str(NAME), dirty)
        await store.repacker.check_piece(str(NAME), clean, packs, roots)
        with pytest.raises(PackRefused, match="no ref reaches"):
            await store.repacker.check_piece(str(NAME), dirty, packs, roots)
        with pytest.raises(PackRefused, match="git rev-list exited"):
            await store.repacker.check_piece(str(NAME), clean, packs[2:], roots)
        assert not await store.repacker.is_reusable(str(NAME), clean, [clean], roots)
