"""A copy of a request is not written after another copy has been written and undone (D6, D7)."""

import asyncio

import pytest

from node.cluster.repair.backfill import Backfill
from node.cluster.replica.host import ReplicaHost
from node.common.ports.errors import RepositoryAbsent
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Delegate
from node.protocol.recovery import snapshot
from node.records.access.rules import AccessRefused
from node.service.cluster import delegated
from node.service.records.writer import RecordWriter
from node.service.write.writes import Writes
from tests.support.in_process.moves import Placed, hand_over
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import NAME, A, B, InProcessCluster, simulated
from tests.support.stalls import Stall

APP = "ada/app"
STEPS = {
    "editing the list": (7, RecordWriter, "change"),
    "ordering the list": (7, ReplicaHost, "submit"),
    "ordering without lists": (0, ReplicaHost, "submit"),
}
CREATION_STEPS = STEPS | {"after the reservation": (7, Writes, "create")}


@pytest.mark.parametrize("permanent", [False, True])
@pytest.mark.parametrize("step", CREATION_STEPS)
@simulated
async def test_a_stalled_creation_does_not_undo_a_deletion(monkeypatch, step, permanent):
    trash_days, *place = CREATION_STEPS[step]
    async with InProcessCluster(trash_days=trash_days) as cluster:
        other = Client(cluster, B)
        await asyncio.sleep(5)
        stall = Stall()
        stall.before(monkeypatch, *place)
        late = asyncio.create_task(Client(cluster, A).create(APP, key="once"))
        await stall.wait()

        first = committed(await other.create(APP, key="once"))
        committed(await other.delete(APP, permanent=permanent))
        await asyncio.sleep(0.1)
        stall.resume.set()

        assert (await late).txn == first.txn
        with pytest.raises((RepositoryAbsent, AccessRefused)):
            await other.main(APP)


@pytest.mark.parametrize("permanent", [False, True])
@pytest.mark.parametrize("step", STEPS)
@simulated
async def test_a_stalled_deletion_spares_a_repository_that_has_returned(
    monkeypatch, step, permanent
):
    trash_days, *place = STEPS[step]
    async with InProcessCluster(trash_days=trash_days) as cluster:
        other = Client(cluster, B)
        committed(await other.create(APP))
        await asyncio.sleep(5)
        stall = Stall()
        stall.before(monkeypatch, *place)
        late = asyncio.create_task(Client(cluster, A).delete(APP, key="once", permanent=permanent))
        await stall.wait()

        first = committed(await other.delete(APP, key="once", permanent=permanent))
        bring_back = other.undelete if trash_days and not permanent else other.create
        committed(await bring_back(APP))
        committed(await other.push(APP, 1))
        stall.resume.set()

        assert (await late).txn == first.txn
        assert await other.main(APP) == 1


@simulated
async def test_a_voter_does_not_take_a_late_duplicate_of_a_request_that_it_has_refused(monkeypatch):
    async with Placed() as cluster:
        cluster[cluster.leaver].runtime.cluster.locator.pins[NAME.key] += 1
        await hand_over(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(
                delegated.DelegatedWrites, "_prepare", lambda *_: asyncio.sleep(0, "is behind")
            )
            refused = await cluster.push(cluster.leaver, 2, 1)
        assert refused.kind is OutcomeKind.ABORTED

        await asyncio.sleep(delegated.REMEMBERED_S + 1)
        sender, voter, message = next(
            each for each in reversed(cluster.network.log) if isinstance(each[2], Delegate)
        )
        assert message.repository == NAME.key
        reply = await cluster[voter].runtime.serving.on_question(sender, message)
        assert reply.outcome.kind is OutcomeKind.UNKNOWN
        assert await cluster.main(cluster.first) == 1


@pytest.mark.parametrize("operation", ["create", "delete"])
@simulated
async def test_a_copy_is_dropped_if_its_node_was_replaced_while_it_stalled(monkeypatch, operation):
    async with Placed() as cluster:
        other = Client(cluster, cluster.first)
        if operation == "create":
            committed(await other.delete(NAME.key, permanent=True))
        cluster[cluster.leaver].runtime.cluster.locator.pins[NAME.key] += 1
        stall = Stall()
        stall.before(monkeypatch, RecordWriter, "change")
        send = getattr(Client(cluster, cluster.leaver), operation)
        late = asyncio.create_task(send(NAME.key, key="once"))
        await stall.wait()
        await hand_over(cluster)
        await asyncio.sleep(1)

        committed(await getattr(other, operation)(NAME.key, key="once"))
        undo = other.delete if operation == "create" else other.undelete
        committed(await undo(NAME.key))
        await asyncio.sleep(1)
        stall.resume.set()

        assert (await late).kind in (OutcomeKind.ABORTED, OutcomeKind.REJECTED)
        assert other.lists.is_live(other.lists.id_of(NAME.key)) == (operation == "delete")


@simulated
async def test_a_copy_is_dropped_if_a_snapshot_has_skipped_the_other_copy(monkeypatch):
    monkeypatch.setattr(snapshot, "FAR", 0)
    monkeypatch.setattr(Backfill, "_fill_all", lambda _: asyncio.sleep(3600))
    async with InProcessCluster(trash_days=0) as cluster:
        other = Client(cluster, B)
        committed(await other.create(APP))
        await asyncio.sleep(1)
        stall = Stall()
        stall.before(monkeypatch, Writes, "submit")
        late = asyncio.create_task(Client(cluster, A).delete(APP, key="once"))
        await stall.wait()

        cluster.network.cut |= {frozenset((A, node)) for node in cluster.nodes}
        committed(await other.delete(APP, key="once"))
        committed(await other.create(APP))
        committed(await other.push(APP, 1))
        await asyncio.sleep(10)
        cluster.network.cut.clear()
        await asyncio.sleep(10)
        assert await cluster[A].journal.skipped(APP)
        stall.resume.set()

        assert (await late).kind is OutcomeKind.ABORTED
        assert await other.main(APP) == 1
