"""A cluster's identity prevents empty, old or foreign data directories from splitting the cluster
(I1–I6)."""

import asyncio
import copy
from dataclasses import replace

import pytest

from node.cluster.membership.recall import OLDER_THAN_GROWTH
from node.cluster.membership.vouchers import FORGOTTEN
from node.cluster.peers.founding import FoundingRecord
from node.common.ports.errors import NodeError, RejoinRefused
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.levels import LOWEST
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.protocol.recovery.founding import cluster_id
from node.service.cluster.nodes import PlacementUpdate
from tests.support.in_process.levels import unfinalized
from tests.support.in_process.runtime import (
    A,
    B,
    C,
    InProcessCluster,
    MemoryFolder,
    number,
    simulated,
)
from tests.support.waiting import until

ALONE = RepositoryName("alice", "alone")


def state(box):
    return box.service.status.state()


def volume(box):
    """Returns a copy of the data directory of a node that is down."""
    return (*box.copy_disk(), copy.copy(box.data))


async def restart(box, mounted=None, key=None):
    """Restarts a node with the data directory ``mounted``, or with an empty one."""
    if box.up:
        await box.crash()
    box.wipe()
    if mounted:
        box.journal, box.store, box.data = mounted
    box.key = key or box.key
    await box.start()


def read_only():
    folder = MemoryFolder()
    folder.writable = False
    return folder


async def pushed(cluster):
    await cluster.create()
    assert (await cluster.push(A, 1)).kind is OutcomeKind.COMMITTED
    await cluster.settle(6)


async def stopped(cluster):
    for box in cluster.boxes.values():
        await box.crash()
    return {node: volume(box) for node, box in cluster.boxes.items()}


async def grown(cluster):
    """Grows the cluster from one node to three.
    Returns earlier copies of the founder's data directory and key folder."""
    await pushed(cluster)
    old = (await stopped(cluster))[A]
    key = copy.copy(cluster[A].key)
    await cluster[A].start()
    await cluster.add_node(), await cluster.add_node()
    await cluster.rebalanced()
    assert (await cluster.push(B, 2, 1)).kind is OutcomeKind.COMMITTED
    cluster.grace_s = 1.5
    return old, key


async def rejoined(box):
    await until(
        lambda: state(box).incarnation > 1 and box.runtime.readiness.passes_probe("write"), 60, 0.05
    )


@pytest.mark.long
@simulated
async def test_a_node_waits_until_its_volume_is_mounted_and_then_resumes():
    async with InProcessCluster() as cluster:
        await pushed(cluster)
        before = state(cluster[A]).cluster_id
        volumes = await stopped(cluster)
        for box in cluster.boxes.values():
            await restart(box)
        await cluster.settle(20)
        assert {
            (state(box).member_state, state(box).cluster_id) for box in cluster.boxes.values()
        } == {("rejoining", before)}
        assert before in state(cluster[A]).member_reason
        for node, box in cluster.boxes.items():
            await restart(box, volumes[node])
            await cluster.settle(8)
        assert [state(cluster[node]).incarnation for node in (A, B)] == [1, 1]
        assert [await cluster.main(node) for node in cluster.nodes] == [1, 1, 1]


@simulated
async def test_nodes_with_read_only_keys_wait_for_their_volumes():
    async with InProcessCluster() as cluster:
        await pushed(cluster)
        volumes = await stopped(cluster)
        for box in cluster.boxes.values():
            await restart(box, key=read_only())
        await cluster.settle(10)
        reasons = {state(box).member_reason for box in cluster.boxes.values()}
        assert reasons == {Reason.RESET.sentence()}
        for node, box in cluster.boxes.items():
            await restart(box, volumes[node])
            await cluster.settle(8)
        assert [await cluster.main(node) for node in cluster.nodes] == [1, 1, 1]


@simulated
async def test_a_permit_lets_a_node_with_a_read_only_key_found_a_cluster():
    async with InProcessCluster((A,)) as cluster:
        box = cluster[A]
        await box.crash()
        box.wipe()
        box.key = read_only()
        box.data.may_found = True
        await box.start()
        await cluster.settle(3)
        await pushed(cluster)
        assert await cluster.main(A) == 1


@simulated
async def test_a_sole_founder_with_a_read_only_key_finds_the_nodes_that_it_has_added():
    async with InProcessCluster((A,), replicas=3) as cluster:
        await grown(cluster)
        await restart(cluster[A], key=read_only())
        await rejoined(cluster[A])
        assert await cluster.main(A) == 2


@simulated
async def test_an_accidental_second_cluster_is_reported_and_both_clusters_stay_intact():
    async with InProcessCluster() as cluster:
        await pushed(cluster)
        first = state(cluster[A]).cluster_id
        volumes = await stopped(cluster)
        for box in cluster.boxes.values():
            await restart(box, key=MemoryFolder())
        await cluster.settle(3)
        await cluster.create()
        await cluster.push(B, 7)
        second = state(cluster[B]).cluster_id
        await restart(cluster[A], volumes[A])
        await cluster.settle(10)
        assert state(cluster[A]).other_clusters == ((B, second), (C, second))
        assert state(cluster[B]).other_clusters == ((A, first),)
        assert first in state(cluster[C]).problem
        with pytest.raises(NodeError):
            await cluster.main(A)
        assert (await cluster.push(B, 8, 7)).kind is OutcomeKind.COMMITTED
        for node in (B, C):
            await restart(cluster[node], volumes[node])
            await cluster.settle(8)
        assert {(state(box).incarnation, state(box).problem) for box in cluster.boxes.values()} == {
            (1, "")
        }
        assert await cluster.main(C) == 1


@simulated
async def test_a_node_of_another_cluster_is_ignored_for_upgrades_and_rejoins():
    async with unfinalized() as cluster:
        await pushed(cluster)
        key = cluster[B].key
        volumes = await stopped(cluster)
        for box in cluster.boxes.values():
            await restart(box, key=MemoryFolder())
        await cluster.settle(3)
        await restart(cluster[A], volumes[A])
        await restart(cluster[B], key=key)
        await cluster.settle(20)
        assert state(cluster[A]).levels.prepared == LOWEST
        assert state(cluster[B]).member_state == "rejoining"
        assert cluster[C].journal.epochs.incarnations == ()
        with pytest.raises(RejoinRefused, match=r"node-3 .*another cluster"):
            cluster[B].runtime.membership.plan(frozenset({C}), accept_loss=True)


@simulated
async def test_a_founder_is_fenced_if_its_data_is_older_than_its_node_list():
    async with InProcessCluster((A,), replicas=3) as cluster:
        old, _ = await grown(cluster)
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        await restart(cluster[A], old)
        await cluster.settle(10)
        assert state(cluster[A]).member_reason == OLDER_THAN_GROWTH
        cluster.network.cut = set()
        await rejoined(cluster[A])
        assert await cluster.main(A) == 2


@simulated
async def test_a_founder_is_fenced_if_only_its_journal_is_rolled_back():
    async with InProcessCluster((A,), replicas=3) as cluster:
        (journal, store, _), _ = await grown(cluster)
        await cluster[A].crash()
        cluster[A].data.nodes = None
        await cluster[A].start()
        assert state(cluster[A]).member_state == "member"
        await restart(cluster[A], (journal, store, cluster[A].data), key=read_only())
        assert state(cluster[A]).member_reason == OLDER_THAN_GROWTH


@simulated
async def test_an_operator_can_recover_from_an_old_copy_of_the_founder_if_all_peers_are_lost():
    async with InProcessCluster((A,), replicas=3) as cluster:
        old, _ = await grown(cluster)
        await stopped(cluster)
        await restart(cluster[A], old)
        membership = cluster[A].runtime.membership
        assert "continues with its own data" in membership.plan(frozenset(), accept_loss=True)
        await membership.rejoin_from(frozenset())
        await until(
            lambda: state(cluster[A]).member_state == "member" and not state(cluster[A]).unrestored,
            60,
            0.05,
        )
        await cluster[A].crash()
        await cluster[A].start()
        await cluster.settle(3)
        assert await cluster.main(A) == 1


@simulated
async def test_a_reset_node_joins_only_the_specified_cluster():
    async with InProcessCluster() as cluster:
        await cluster[C].crash()
        cluster[C].wipe()
        cluster[C].key = MemoryFolder()
        cluster[C].data.founding = FoundingRecord(wanted_id="0" * 16)
        await cluster[C].start()
        await cluster.settle(10)
        assert state(cluster[C]).member_state == "rejoining"
        assert len(state(cluster[C]).other_clusters) == 2
        cluster[C].data.founding = FoundingRecord(wanted_id=state(cluster[A]).cluster_id)
        await cluster[C].crash()
        await cluster[C].start()
        await rejoined(cluster[C])


@simulated
async def test_peers_fence_a_founder_that_was_restored_from_a_machine_snapshot():
    async with InProcessCluster((A,), replicas=3) as cluster:
        old, key = await grown(cluster)
        for node in (B, C):  # checks that B and C keep their vouchers across a restart
            await cluster[node].crash()
            await cluster[node].start()
        await restart(cluster[A], old, key)
        await until(lambda: state(cluster[A]).member_state != "starting", 10, 0.01)
        assert state(cluster[A]).member_reason == FORGOTTEN
        await rejoined(cluster[A])
        assert await cluster.main(A) == 2


@pytest.mark.slow
@pytest.mark.parametrize("missed", [0, 40])
@simulated
async def test_a_rejoining_founder_preserves_a_copy_of_the_changes_it_made_alone(
    monkeypatch, missed
):
    monkeypatch.setattr("node.protocol.recovery.snapshot.FAR", 20)
    async with InProcessCluster((A,), replicas=3) as cluster:
        old, key = await grown(cluster)
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        await restart(cluster[A], old, key)
        await cluster.settle(3)
        for value in range(missed):  # after 40 missed pushes, the founder needs a snapshot
            await cluster.push(B, value + 1, value, ref="refs/heads/busy")
        for value in range(11, 20):
            assert (
                await cluster.push(A, value, value - 1 if value > 11 else 1)
            ).kind is OutcomeKind.COMMITTED
            await cluster[A].service.nodes.set_placement(
                "operator", PlacementUpdate(replicas=3 + value % 2)
            )
        await cluster.create(A, ALONE)
        await cluster.push(A, 5, name=ALONE)
        cluster.network.cut = set()
        await rejoined(cluster[A])
        await cluster.settle(30)
        assert [await cluster.main(node) for node in cluster.nodes] == [2, 2, 2]
        assert {
            (box.runtime.nodes.members, state(box).problem) for box in cluster.boxes.values()
        } == {((A, B, C), "")}
        kept = {
            number(oid) for each in cluster[A].store.rescued.values() for oid in each.refs.values()
        }
        assert {19, 5} <= kept


@simulated
async def test_a_founder_that_lost_everything_but_its_key_rejoins_the_existing_cluster():
    async with InProcessCluster((A,), replicas=3) as cluster:
        await grown(cluster)
        await restart(cluster[A], key=MemoryFolder())
        await rejoined(cluster[A])
        assert state(cluster[A]).cluster_id == state(cluster[B]).cluster_id
        assert await cluster.main(A) == 2


@simulated
async def test_both_clusters_report_the_conflict_if_a_founder_starts_a_second_cluster():
    async with InProcessCluster((A,), replicas=3) as cluster:
        await grown(cluster)
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        await restart(cluster[A], key=MemoryFolder())
        await cluster.settle(5)
        cluster.network.cut = set()
        await cluster.settle(5)
        first = state(cluster[B]).cluster_id
        second = state(cluster[A]).cluster_id
        assert state(cluster[A]).other_clusters == ((B, first), (C, first))
        assert state(cluster[B]).other_clusters == ((A, second),)
        assert state(cluster[A]).member_state == "member"
        assert B not in cluster[A].runtime.nodes


@simulated
async def test_a_node_accepts_only_vouchers_that_it_signed_itself():
    async with InProcessCluster((A,), replicas=3) as cluster:
        await grown(cluster)
        voucher = cluster[C].runtime.cluster.peers.identity.vouchers[A]
        check = cluster[A].runtime.serving.on_voucher
        assert await check(voucher)
        assert [
            await check(each) for each in (b"", voucher[:-1], voucher.replace(b"node-3", b"node-9"))
        ] == [None] * 3
        assert await cluster[B].runtime.serving.on_voucher(voucher) is None
        assert state(cluster[A]).member_state == "member"


@simulated
async def test_a_cancelled_admission_does_not_fence_any_node():
    async with InProcessCluster((A,), replicas=3) as cluster:
        await grown(cluster)
        cluster.network.cut = {frozenset((B, "node-4"))}
        node, record = await cluster.new_machine()
        await cluster[A].service.nodes.add("operator", node, record)
        await cluster.settle(5)
        await cluster[A].service.nodes.remove("operator", node)
        await cluster.settle(10)
        assert await cluster[A].runtime.serving.on_voucher(
            cluster[node].runtime.cluster.peers.identity.vouchers[A]
        )
        assert {cluster[each].runtime.nodes.members for each in (A, C)} == {(A, B, C)}
        assert state(cluster[A]).member_state == "member"
        assert state(cluster[A]).incarnation == 1


@simulated
async def test_nodes_of_an_earlier_release_agree_on_a_cluster_id_automatically():
    async with InProcessCluster() as cluster:
        await pushed(cluster)
        await stopped(cluster)
        epochs = cluster[B].journal.epochs
        founders = ("a journal that rejoined", *epochs.member_record.founders)
        epochs.member_record = replace(epochs.member_record, founders=founders)
        for box in cluster.boxes.values():
            box.data.founding = box.key.founding = None
        await asyncio.gather(*(box.start() for box in cluster.boxes.values()))
        await cluster.settle(3)
        assert {
            (state(box).cluster_id, box.key.founding.founders) for box in cluster.boxes.values()
        } == {(cluster_id(founders), founders)}
