"""Tests the cluster level of running nodes: when a cluster is founded, an upgrade is finalized, or
a node or disk fails."""

import asyncio
from itertools import product

import pytest

from api.app import create_app
from node import __version__
from node.cluster.membership.upgrade import UpgradeRefused
from node.common.ports.errors import DiskFull
from node.protocol.levels import FINAL, HIGHEST, INITIAL, LOWEST, Recorded
from node.service.checks.versions import summarize
from tests.support.asgi import ask
from tests.support.in_process.levels import PREVIOUS, unfinalized
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated


def levels(cluster):
    return {box.journal.levels.current for box in cluster.boxes.values()}


@pytest.mark.parametrize("nodes", [(A,), (A, B, C)])
@simulated
async def test_a_new_cluster_begins_at_the_highest_level(nodes):
    async with InProcessCluster(nodes) as cluster:
        assert levels(cluster) == {FINAL}


@pytest.mark.parametrize("upgraded", [False, True])
@simulated
async def test_wiping_a_node_does_not_raise_the_cluster_level(upgraded):
    async with unfinalized(upgraded=upgraded) as cluster:
        await cluster.create()
        await cluster[A].crash()
        cluster[A].wipe()
        await cluster[A].start()
        await cluster.settle()
        await cluster.push(A, 1)
        assert await cluster.main(C) == 1
        assert levels(cluster) <= {INITIAL, PREVIOUS}


@simulated
async def test_a_refused_finalize_reports_every_obstacle_and_changes_nothing():
    async with unfinalized(upgraded=False) as cluster:
        await cluster[B].crash()
        with pytest.raises(UpgradeRefused, match=rf"node-2: no answer.*node-3: .*level {HIGHEST}"):
            await cluster[A].service.upgrade.finalize(HIGHEST)
        await cluster[C].crash()
        cluster[B].wipe()
        await cluster[B].start()
        await cluster.settle(2)
        with pytest.raises(UpgradeRefused, match="node-2: it is rejoining"):
            await cluster[A].service.upgrade.finalize(HIGHEST)
        assert levels(cluster) == {INITIAL, PREVIOUS}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("victim", "stage", "stored", "everyone"),
    list(product((A, B), ("prepared", "sending", "active"), (False, True), (False, True))),
)
@simulated
async def test_finalizing_survives_a_kill_at_any_step(victim, stage, stored, everyone):
    async with unfinalized() as cluster:
        await cluster.create()
        await cluster.push(A, 1)
        store = cluster[victim].journal.levels
        reached = asyncio.Event()
        raise_to = store.raise_to

        async def stop_there(wanted):
            if getattr(wanted, stage) == LOWEST or stored:
                await raise_to(wanted)
            if getattr(wanted, stage) == HIGHEST:
                reached.set()
                await asyncio.Future()

        store.raise_to = stop_there
        request = asyncio.create_task(cluster[A].service.upgrade.finalize(HIGHEST))
        await asyncio.wait_for(reached.wait(), 10)
        request.cancel()
        killed = [cluster[node] for node in (cluster.nodes if everyone else [victim])]
        await asyncio.gather(*(box.crash() for box in killed))
        store.raise_to = raise_to
        for box in killed:
            await box.start()
        await cluster.settle(3)
        assert levels(cluster) == {
            INITIAL if (victim, stage, stored) == (A, "prepared", False) else FINAL
        }
        assert not (await cluster[C].service.upgrade.finalize(HIGHEST)).in_progress
        await cluster.push(B, 2, 1)
        assert levels(cluster) == {FINAL}
        assert await cluster.main(A) == 2


@simulated
async def test_a_full_disk_delays_the_upgrade_until_there_is_space():
    async with unfinalized() as cluster:
        cluster[C].journal.failure = DiskFull("no space")
        assert (await cluster[A].service.upgrade.finalize(HIGHEST)).in_progress
        assert {each.sending for each in levels(cluster)} == {LOWEST}
        cluster[C].journal.failure = None
        await cluster.settle()
        assert levels(cluster) == {FINAL}


@pytest.mark.parametrize("lost", [True, False])
@simulated
async def test_a_node_with_a_lost_or_rolled_back_disk_learns_the_level_again(lost):
    async with unfinalized() as cluster:
        await cluster.create()
        before = cluster[B].copy_disk()
        await cluster[A].service.upgrade.finalize(HIGHEST)
        await cluster.push(A, 1)
        await cluster[B].crash()
        cluster[B].journal, cluster[B].store = before
        if lost:
            cluster[B].wipe()
        await cluster[B].start()
        await cluster.settle()
        assert levels(cluster) == {FINAL}
        assert await cluster.main(B) == 1


async def restart_converted(cluster, *nodes):
    """Stops all nodes, marks their journals as converted, and starts some."""
    for box in cluster.boxes.values():
        await box.crash()
    for node in nodes:
        cluster[node].journal.levels.recorded = Recorded.CONVERSION
        await cluster[node].start()
    await cluster.settle(30)


@pytest.mark.parametrize("old", [(A,), (A, B)])
@simulated
async def test_old_disks_that_no_peer_answers_do_not_finalize_an_upgrade(old):
    async with unfinalized() as cluster:
        await restart_converted(cluster, *old)
        for node in set(cluster.nodes).difference(old):
            await cluster[node].start()
        await cluster.settle(30)
        assert levels(cluster) == {INITIAL}
        assert cluster[A].journal.levels.recorded is Recorded.LEVEL


@simulated
async def test_a_converted_majority_serves_and_the_last_member_finalizes():
    async with unfinalized() as cluster:
        await cluster.create()
        await restart_converted(cluster, A, B)
        await cluster.push(A, 1)
        assert levels(cluster) == {INITIAL}
        assert not (await cluster[A].service.upgrade.survey()).in_progress

        cluster[C].journal.levels.recorded = Recorded.CONVERSION
        await cluster[C].start()
        await cluster.settle()
        assert levels(cluster) == {FINAL}
        assert await cluster.main(C) == 1


@pytest.mark.long
async def test_the_api_and_the_level_metric_reflect_an_upgrade():
    async with unfinalized() as cluster:
        app = create_app(cluster[A].service, cluster.config(A))

        async def call(method, path, body=None):
            return await ask(app, method, path, headers={"host": "127.0.0.1:3001"}, json_body=body)

        async def shown():
            metric = {
                each.labels[0]: each.value
                for each in cluster[A].runtime.readings()
                if each.name == "level"
            }
            health = (await call("GET", "/health")).json
            return (
                (await call("GET", "/-/upgrade")).json["state"],
                health["level"],
                metric["active"],
                summarize([health]).fix,
            )

        for body, status in (
            (None, 415),
            ({"level": 0}, 422),
            ({"level": HIGHEST + 1}, 409),
            ({"level": 1}, 200),
        ):
            assert (await call("POST", "/-/upgrade/finalize", body)).status == status
        assert await shown() == ("ready", LOWEST, LOWEST, "gitquorum upgrade finalize")
        for _ in range(2):
            done = await call("POST", "/-/upgrade/finalize", {"level": HIGHEST})
            assert [(each["version"], each["level"]) for each in done.json["members"]] == [
                (__version__, HIGHEST)
            ] * 3
        assert await shown() == ("finalized", HIGHEST, HIGHEST, "")


def test_an_old_release_becomes_a_problem_only_after_the_upgrade_is_finalized():
    at_9 = {"level": 9, "prepared_level": 9}
    old = at_9 | {"node_id": "node-1", "version": "0.10.0", "supported_level": 9}
    new = at_9 | {"node_id": "node-2", "version": "0.11.0", "supported_level": 10}
    assert summarize([old, new, None]).severity == "note"
    assert summarize([old, new | {"level": 10, "prepared_level": 10}])[1::2] == (
        "problem",
        "upgrade node-1",
    )
    assert summarize([{"status": "ok"}]) is None


def test_a_node_that_a_conversion_has_left_behind_is_a_problem():
    old = {"node_id": "node-1", "version": "0.10.0", "supported_level": 9}
    new = {"node_id": "node-2", "version": "0.11.0", "supported_level": 10}
    at_8 = {"level": 8, "prepared_level": 8}
    summary = summarize([old | at_8, new | {"level": 9, "prepared_level": 9}])
    assert summary.severity == "problem"
    assert summary.fix.startswith("stop node-1")
