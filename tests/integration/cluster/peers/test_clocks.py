"""A single wrong clock is reported, and never causes data to be removed."""

import asyncio
import os
from pathlib import Path

import pytest

from node.cli.deploy.local.home import ClusterNode
from node.cluster.housekeeping import history_compaction, obsolete_packs, pack_scheduler
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import History, Ping
from node.records.access.rules import Credential
from node.service.checks.clocks import clocks_agree
from tests.support.in_process.repacked import push
from tests.support.in_process.runtime import MAIN, NAME, A, B, C, InProcessCluster, simulated
from tests.support.values.git import git, history
from tests.support.values.lfs import upload
from tests.support.waiting import until

DAY_MS = 86_400_000


def set_clocks(cluster, *days):
    """Sets each node's clock ahead by ``days``.
    Clocks are a second apart, so timestamps are equal only if one is a copy."""
    for number, (node, ahead) in enumerate(zip(cluster.nodes, days, strict=True)):
        cluster[node].clock.ahead_ms = ahead * DAY_MS + 1000 * number


async def deleted_branch(cluster):
    """Each node stamps the pushes with its own clock, as it does while too few of the other clocks
    are known."""
    for node in cluster.nodes:
        clock = cluster[node].runtime.env.clock
        clock.wall_ms = clock.own_ms
    await cluster.create()
    main = history(1)
    await push(cluster, C, MAIN, None, main)
    await upload(cluster, C, b"no pointer names this file")
    topic = history(1, b"topic", main[-1])
    await push(cluster, C, "refs/heads/topic", None, topic)
    await push(cluster, C, "refs/heads/topic", topic[-1], [])
    for node in cluster.nodes:
        await cluster.read(node)
    return topic[-1].oid


async def sweep(cluster, node=C):
    return await cluster[node].service.writes.start_gc(
        NAME, by=Credential(), now=False, orphans=True
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("at_push", "at_sweep", "down", "kept"),
    [
        pytest.param((0, 0, 0), (0, 0, 30), None, True, id="ahead"),
        pytest.param((0, 0, 0), (0, 0, 30), B, True, id="ahead, with a node down"),
        pytest.param((0, 0, -30), (0, 0, -30), None, True, id="behind"),
        pytest.param((0, 0, -30), (0, 0, 0), B, True, id="behind and corrected, with a node down"),
        pytest.param((0, 0, 0), (15, 15, 0), None, False, id="old for a majority"),
        pytest.param((0, 0, 0), (15, 15, 15), B, False, id="old, with a node down"),
    ],
)
async def test_a_sweep_computes_ages_from_the_clocks_of_a_majority(
    tmp_path, monkeypatch, at_push, at_sweep, down, kept
):
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    async with InProcessCluster(disks=tmp_path) as cluster:
        set_clocks(cluster, *at_push)
        commit = await deleted_branch(cluster)
        set_clocks(cluster, *at_sweep)
        if down:
            await cluster[down].release().stop()
            cluster.network.down.add(down)
        assert (await sweep(cluster)).kind is OutcomeKind.COMMITTED
        await cluster.read(A)
        replica = await cluster[A].replica()
        await until(lambda: not replica.register.marked_packs, 120, every_s=0.02)
        await cluster.read(A)
        assert await replica.write_out(timeout_s=60, patient=True)
        (pack,) = replica.register.packs
        index = cluster[A].store.path(str(NAME)) / "objects" / "pack" / f"{pack}.idx"
        assert (commit in git("show-index", stdin=index.read_bytes())) is kept
        assert bool(replica.register.files) is kept


@pytest.mark.long
async def test_a_wrong_clock_is_not_confirmed_by_a_copy_of_its_own_timestamp(tmp_path, monkeypatch):
    async with InProcessCluster(disks=tmp_path) as cluster:
        set_clocks(cluster, 0, 0, -30)
        await deleted_branch(cluster)
        monkeypatch.setattr(cluster[A].journal, "history", cluster[C].journal.history)
        assert (await sweep(cluster, A)).change.requests[0].keeps_from == 1
        assert cluster.network.sent[A, History.__name__] >= 2


async def test_a_sweep_is_refused_if_no_peer_reports_its_time(tmp_path, monkeypatch):
    monkeypatch.setattr("node.cluster.peers.clocks.TIMEOUT_S", 0.05)
    async with InProcessCluster(disks=tmp_path, suspect_after_s=30) as cluster:
        await deleted_branch(cluster)
        cluster.network.rule = lambda sender, to, message: None if isinstance(message, Ping) else 0
        outcome = await sweep(cluster)
        assert outcome.kind is OutcomeKind.ABORTED
        assert "2 clocks needed, 1 answered" in outcome.reason


@simulated
async def test_history_is_compressed_only_when_a_majority_confirms_the_time(monkeypatch):
    cutoffs = []

    async def compressible(after, limit):
        return [] if after else [NAME.key]

    async def compress(repository, before_ms):
        cutoffs.append(before_ms)

    monkeypatch.setattr(history_compaction, "PAUSE_S_MAX", 1.0)
    async with InProcessCluster(history_days=30) as cluster:
        set_clocks(cluster, 0, 0, 60)
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        monkeypatch.setattr(cluster[C].journal.integrity, "compressible", compressible)
        monkeypatch.setattr(cluster[C].journal.integrity, "compress", compress)
        await asyncio.sleep(10)
        assert not cutoffs
        cluster.network.cut = set()
        await until(lambda: cutoffs, every_s=0.1)
        assert round((cluster[A].clock.wall_ms() - cutoffs[0]) / DAY_MS) == 30


@pytest.mark.parametrize(("days", "said"), [(30, "30 days ahead of"), (-1, "24 hours behind")])
@simulated
async def test_a_wrong_clock_is_reported_in_health_in_metrics_and_by_doctor(days, said):
    async with InProcessCluster() as cluster:
        cluster[C].clock.ahead_ms = days * DAY_MS
        await cluster.settle()
        skews = {node: cluster[node].service.status.state().clock_skew_s for node in cluster.nodes}
        assert skews == {A: 0, B: 0, C: days * 86_400}
        assert [
            each.value
            for each in cluster[C].runtime.readings()
            if each.name == "clock_skew_seconds"
        ] == [skews[C]]
    (check,) = clocks_agree(
        {ClusterNode(node, 0, Path()): {"health": {"clock_skew_s": skews[node]}} for node in skews}
    )
    assert check.state == "problem"
    assert check.detail == f"the clock of {C} is {said} its peers"


async def test_a_jump_of_the_clock_does_not_shorten_the_grace_period_of_obsolete_packs(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    monkeypatch.setattr(obsolete_packs, "PAGES_S", 0.0)
    async with InProcessCluster((C,), disks=tmp_path, replaced_packs_keep_s=600.0) as cluster:
        await cluster.create(C)
        main = history(1)
        await push(cluster, C, MAIN, None, main)
        await push(cluster, C, "refs/heads/topic", None, history(1, b"topic", main[-1]))
        await cluster[C].service.writes.start_gc(NAME, by=Credential(), now=True)
        packs = cluster[C].store.path(str(NAME)) / "objects" / "pack"
        remover = cluster[C].runtime.housekeeping.packing._removal
        await until(lambda: remover._hidden_at.get(NAME.key), 60, every_s=0.02)
        hidden = set(packs.glob("*.replaced"))
        for file in hidden:
            os.utime(file, (0, 0))
        await remover.round(NAME.key)
        assert hidden
        assert hidden <= set(packs.glob("*.replaced"))
