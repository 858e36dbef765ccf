"""If the cluster has a repository list, a node restores its repositories one at a time after losing
its disk (P6, P14)."""

import msgspec
import pytest

from broker.kinds import BY_MESSAGE
from node.cluster.membership.record_survey import NAMED_MAX
from node.cluster.membership.restore import Restoring
from node.common.ports.errors import NotAMember, RejoinRefused
from node.protocol.messages import AcceptorRecords, Ping
from node.records.catalog.repositories import Entry, Listing, entry_tag
from tests.support.fakes.epochs import MemoryEpochs
from tests.support.in_process.lost_disks import (
    COMMITTED,
    FIVE,
    D,
    E,
    created_on,
    lose_disk,
    restored,
)
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    number,
    simulated,
)
from tests.support.waiting import until


async def main_on(box, name):
    return number((await box.replica(name)).register.refs[MAIN].oid)


@simulated
async def test_repositories_that_a_dead_peer_does_not_store_are_restored_without_delay():
    async with InProcessCluster(FIVE, replicas=3) as cluster:
        shared, own, foreign = [
            await created_on(cluster, *each) for each in ((A, B, C), (C, D, E), (A, D, E))
        ]
        await cluster[B].crash()
        # Only A and C store this push.
        assert (await cluster.push(A, 2, 1, content=b"2", name=shared)).kind is COMMITTED
        await cluster[A].crash()
        await cluster[B].start()
        await lose_disk(cluster[C])
        await restored(cluster[C], shared)
        assert (await cluster.push(C, 2, 1, name=own)).kind is COMMITTED
        assert str(foreign) not in cluster[C].store.repositories

        await cluster[C].crash()
        await cluster[C].start()
        await cluster.settle(2)
        assert (await cluster.push(B, 3, 1, name=shared)).kind is not COMMITTED
        with pytest.raises(NotAMember):
            await cluster[C].replica(shared)
        state = cluster[C].service.status.state()
        assert state.ready is True
        assert state.unrestored == 1
        assert not cluster[C].runtime.readiness.passes_probe("read")
        assert not state.history_whole
        assert all(words in state.problem for words in ("1 repository", "answer from node-1)"))

        cluster.network.cut = {frozenset((A, B))}  # B can learn the push only from C
        await cluster[A].start()
        await restored(cluster[C])
        # A's commit may not be durable, so C may have accepted the push without committing it.
        await cluster[A].crash()
        await cluster.settle(3)
        assert number((await cluster.read(C, shared)).refs[MAIN].oid) == 2
        cluster.network.cut = set()
        await cluster[A].start()
        await until(lambda: cluster[C].service.status.state().history_whole, every_s=0.1)


@simulated
async def test_two_wiped_voters_finish_restoring_only_if_an_operator_accepts_data_loss():
    async with InProcessCluster(FIVE, replicas=3) as cluster:
        name = await created_on(cluster, A, B, C)
        await cluster[C].crash()
        await lose_disk(cluster[B])
        cluster[C].wipe()
        await cluster[C].start()
        await cluster.settle(5)
        assert (
            cluster[B].journal.epochs.unrestored
            == cluster[C].journal.epochs.unrestored
            == {name.key}
        )
        with pytest.raises(RejoinRefused, match="--accept-loss"):
            cluster[B].runtime.membership.plan(frozenset({A}), accept_loss=False)
        await cluster[B].runtime.membership.rejoin_from(frozenset({A}))
        await restored(cluster[C])
        assert await main_on(cluster[B], name) == await main_on(cluster[C], name) == 1


@simulated
async def test_a_requested_repository_is_restored_first():
    async with InProcessCluster(replicas=3) as cluster:
        other = await created_on(cluster, A, B, C)
        await cluster.create(A)
        await cluster.push(A, 1, content=b"1")
        cluster.network.rule = lambda _, __, message: (
            None
            if isinstance(message, AcceptorRecords) and other.key in (message.repositories or ())
            else 0.001
        )
        await lose_disk(cluster[B])
        assert await main_on(cluster[B], NAME) == 1
        assert cluster[B].journal.epochs.unrestored == {other.key}


def test_the_largest_query_for_records_fits_into_one_message():
    question = AcceptorRecords(2, "", repositories=("x" * 256,) * NAMED_MAX)
    assert len(msgspec.json.encode(question)) < BY_MESSAGE[AcceptorRecords].bytes_max


@simulated
async def test_names_that_have_no_repository_are_marked_as_restored_in_batches(monkeypatch):
    async with InProcessCluster((A, B, C, D), replicas=3) as cluster:
        name = await created_on(cluster, A, B, C)
        box = cluster[B]
        entries = {
            f"bob/id-{n}": Entry(Listing((A, B, C) if n % 2 else (A, C, D))) for n in range(100)
        }
        entries |= {f"bob/former-{n}": Entry(leads_to=name.key) for n in range(100)}
        tags = {entry_tag(key): msgspec.json.encode(entry) for key, entry in entries.items()}
        await cluster[A].service.names._writer.change("operator", lambda _: tags)
        marks = []
        mark = MemoryEpochs.mark_restored
        monkeypatch.setattr(
            MemoryEpochs,
            "mark_restored",
            lambda own, *keys: marks.append(len(keys)) or mark(own, *keys),
        )
        await lose_disk(box)
        await until(lambda: not box.journal.epochs.unrestored, 2, 0.05)
        assert sorted(marks) == [1, 100, 100]
        assert await main_on(box, name) == 1


@simulated
async def test_a_forced_restore_keeps_the_folder_of_a_repository_that_no_source_knows(monkeypatch):
    async with InProcessCluster(replicas=3) as cluster:
        await created_on(cluster, A, B, C)
        tags = {entry_tag("bob/unknown"): msgspec.json.encode(Entry(Listing((A, B, C))))}
        await cluster[A].service.names._writer.change("operator", lambda _: tags)
        cluster.network.rule = lambda _, to, message: (
            None
            if isinstance(message, AcceptorRecords)
            and to == C
            and "bob/unknown" in (message.repositories or ())
            else 0.001
        )
        kept = []
        keep = Restoring._keep_copy
        monkeypatch.setattr(
            Restoring, "_keep_copy", lambda own: kept.append(own._repository) or keep(own)
        )
        await lose_disk(cluster[B])
        await cluster[B].runtime.membership.rejoin_from(frozenset({A}))
        await restored(cluster[B])
        assert "bob/unknown" in kept


@pytest.mark.parametrize("old_copy", [False, True])
@simulated
async def test_a_former_voter_that_loses_its_disk_learns_again_that_it_was_replaced(old_copy):
    async with InProcessCluster((A, B, C, D), replicas=3) as cluster:
        name = await created_on(cluster, A, B, C)
        await cluster.settle(2)
        await cluster[C].crash()
        copy = cluster[C].copy_disk()
        await cluster[C].start()
        await cluster.drain(C)
        await until(lambda: str(name) not in cluster[C].store.repositories, 120, 0.5)
        await lose_disk(cluster[C], copy if old_copy else None)
        await restored(cluster[C])
        assert (await cluster[C].replica(name)).voters.nodes == (A, B, D)
        await until(lambda: str(name) not in cluster[C].store.repositories, 120, 0.5)


@simulated
async def test_a_new_node_runs_no_restore_unless_it_loses_its_disk():
    def asked():
        questions = (
            each for _, _, each in cluster.network.log if isinstance(each, AcceptorRecords)
        )
        return any(name.key in (each.repositories or ()) for each in questions)

    async with InProcessCluster((A,), replicas=3) as cluster:
        name = await created_on(cluster, A)
        await cluster.add_node()
        await cluster.add_node()
        await cluster.rebalanced()
        assert not asked()
        await lose_disk(cluster[B])
        await restored(cluster[B])
        assert asked()
        assert await main_on(cluster[B], name) == 1


def is_question_of_new_node(message):
    return isinstance(message, Ping) and not message.member_record.founders


@simulated
async def test_a_founder_that_connects_late_becomes_a_member_without_rejoining():
    cluster = InProcessCluster(replicas=3)
    cluster.network.rule = lambda _, to, message: (
        None if to == C and not is_question_of_new_node(message) else 0.001
    )
    async with cluster:
        await cluster.settle(3)
        assert (await cluster.create(A)).kind is COMMITTED
        assert "second round" in cluster[C].runtime.membership.view().waits_for
        cluster.network.rule = lambda *_: 0.001
        await until(lambda: cluster[C].service.access.state.lists.complete, every_s=0.1)
        assert cluster[C].journal.identity.incarnation == 1
