"""A node is detected, fenced and restored automatically if it loses journal data, or if it is
running twice (R4)."""

import asyncio
from collections.abc import Awaitable, Callable
from copy import copy
from dataclasses import replace

import pytest

from node.cluster.membership.restore import Restoring
from node.common.ports.epochs import Origin
from node.common.ports.errors import NotAMember, ReadUnavailable, StorageError
from node.common.ports.transport import TaggedMessage
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import (
    AcceptorPage,
    AcceptorRecords,
    Claim,
    Commit,
    Enrol,
    Enrolment,
    Ping,
    Pong,
    Prepare,
    Vote,
)
from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import Ballot, NodeId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import MemberState
from node.service.read.reads import Consistency
from tests.support.fakes.journal import MemoryJournal
from tests.support.in_process.insides import peers, replicas
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)
from tests.support.waiting import until

COMMITTED = OutcomeKind.COMMITTED
ABORTED = OutcomeKind.ABORTED


def standing(cluster: InProcessCluster, node: NodeId) -> str:
    return cluster[node].runtime.membership.view().member_state


async def pushed(cluster: InProcessCluster, count: int, node: NodeId = A, first: int = 1) -> None:
    for number in range(first, first + count):
        assert (
            await cluster.push(node, number, number - 1, content=b"%d" % number)
        ).kind is COMMITTED


@simulated
async def test_a_cluster_is_founded_when_all_its_nodes_are_present() -> None:
    cluster = InProcessCluster()
    await cluster[A].start()
    await cluster[B].start()
    await cluster.settle(5)
    assert standing(cluster, A) == standing(cluster, B) == "new"
    assert "node-3" in cluster[A].service.status.state().waits_for
    refused = await cluster.create(A)
    assert refused.kind is ABORTED
    assert "not founded" in refused.reason
    await cluster[C].start()
    await until(lambda: all(standing(cluster, node) == "member" for node in (A, B, C)), 2.0)
    await cluster.settle(0.2)
    assert (await cluster.create(A)).kind is COMMITTED
    founders = {cluster[node].journal.epochs.member_record.founders for node in (A, B, C)}
    assert founders == {tuple(sorted(cluster[node].journal.identity.journal for node in (A, B, C)))}
    await cluster.__aexit__()


@simulated
async def test_a_wiped_node_restores_its_data_and_then_votes_again() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 5)
        await cluster.settle(2)
        await cluster[B].crash()
        cluster[B].wipe()
        await cluster[B].start()
        await until(lambda: standing(cluster, B) == "member", 20.0)
        assert cluster[B].journal.identity.incarnation == 2
        assert (
            cluster[A].journal.epochs.incarnations
            == cluster[C].journal.epochs.incarnations
            == ((B, 2),)
        )
        await cluster.settle(3)
        assert len(await cluster.positions()) == 1
        assert await cluster.main(B) == 5
        await cluster[C].crash()
        await cluster.settle(3)
        assert (await cluster.push(A, 6, 5)).kind is COMMITTED  # A and B are the quorum


@simulated
async def test_files_are_downloaded_again_at_once_if_they_are_deleted_during_a_rejoin(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """``rm -rf`` deletes the journal first.
    By the time it deletes the repository, the node has already restored it (R4.4)."""
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 3)
        await cluster.settle(2)
        await cluster[B].crash()
        cluster[B].wipe()
        restore = Restoring.restore
        removed = []

        async def restore_and_lose(self: Restoring) -> str:
            problem = await restore(self)
            if self._repository == NAME.key:
                removed.append(cluster[B].store.repositories.pop(str(NAME)))
            return problem

        monkeypatch.setattr(Restoring, "restore", restore_and_lose)
        await cluster[B].start()
        await until(lambda: standing(cluster, B) == "member", 20.0)
        await cluster.settle(3)
        assert len(removed) == 1
        assert cluster[B].store.repositories == cluster[A].store.repositories


@simulated
async def test_a_rejoining_node_answers_no_requests() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 1)
        await cluster[B].crash()
        await cluster[C].crash()
        cluster[B].wipe()
        await cluster[B].start()
        await cluster.settle(3)
        assert standing(cluster, B) == "rejoining"
        state = cluster[B].service.status.state()
        assert not state.ready
        assert "no answer from node-3" in state.problem
        with pytest.raises(NotAMember):
            await cluster.read(B)
        with pytest.raises(NotAMember):
            await cluster[B].service.directory.repositories("", 10)
        refused = await cluster.push(A, 2, 1)
        assert refused.kind is ABORTED
        sent = {type(message).__name__ for sender, _, message in cluster.network.log if sender == B}
        cluster.network.log.clear()
        await cluster.settle(5)
        sent = {type(message).__name__ for sender, _, message in cluster.network.log if sender == B}
        # B sends only requests and heartbeats.
        assert sent <= {"Ping", "Pong", "Enrol", "Summaries"}, sent
        await cluster[C].start()
        await until(lambda: standing(cluster, B) == "member", 20.0)


@simulated
async def test_an_acknowledged_push_survives_one_crashed_voter_and_one_wiped_voter() -> None:
    """node-1 and node-2 acknowledge a push that node-3 misses.
    Then node-1 goes down, and node-2 returns with an empty disk."""
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if C in (sender, to) and _protocol(message) else 0.001
        )
        assert (await cluster.push(A, 1)).kind is COMMITTED
        await cluster[A].crash()
        await cluster[B].crash()
        cluster[B].wipe()
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster[B].start()
        await cluster.settle(5)
        with pytest.raises(NotAMember):
            await cluster.push(B, 99)
        assert (await cluster.push(C, 99)).kind is not COMMITTED
        await cluster[A].start()
        await until(lambda: standing(cluster, B) == "member", 30.0)
        await cluster.settle(5)
        assert {await cluster.main(node) for node in (A, B, C)} == {1}
        assert len(await cluster.positions()) == 1


def _protocol(message: object) -> bool:
    return isinstance(message, Prepare | Vote | Commit) or type(message).__name__ in (
        "History",
        "HistoryPage",
        "Summaries",
    )


@simulated
async def test_peers_detect_an_old_disk_copy_by_its_epoch() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 2)
        await cluster.settle(2)
        await cluster[B].crash()
        old = cluster[B].copy_disk()
        await cluster[B].start()
        await pushed(cluster, 3, first=3)
        await cluster.settle(2)
        await cluster[B].crash()
        cluster[B].journal, cluster[B].store = old
        await cluster[B].start()
        assert standing(cluster, B) == "rejoining"  # B is fenced before it answers any request
        await until(lambda: standing(cluster, B) == "member", 20.0)
        assert cluster[B].journal.identity.incarnation == 2
        await cluster.settle(3)
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_rollback_that_loses_a_vote_is_detected_without_a_heartbeat() -> None:
    """B could commit a push with its own vote and A's vote, answer the client, and crash before it
    sends a heartbeat. If a rollback of B's disk went undetected, two changes could be decided for
    one version.
    """
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 2)
        await cluster.settle(2)
        old = cluster[B].copy_disk()
        cluster.network.rule = lambda sender, to, message: (
            None
            if isinstance(message, Ping | Pong) or C in (sender, to) or isinstance(message, Vote)
            else 0.001
        )
        push = asyncio.create_task(cluster.push(B, 3, 2))
        await cluster.settle(0.1)
        assert any(
            sender == B and isinstance(message, Prepare)
            for sender, _, message in cluster.network.log
        )
        await cluster[B].crash()
        push.cancel()
        cluster[B].journal, cluster[B].store = old
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster[B].start()
        assert standing(cluster, B) == "rejoining"
        await until(lambda: standing(cluster, B) == "member", 20.0)
        assert cluster[B].journal.identity.incarnation == 2


D = NodeId("node-4")
E = NodeId("node-5")


async def _pushed_to_b_c_e_whereupon_b_is_set_back_and_c_wiped(cluster: InProcessCluster) -> None:
    """Nodes 1 and 4 can detect node-2's rollback, but cannot fence node-2 because heartbeats are
    dropped. node-5 is down."""
    await cluster.create(A)
    await pushed(cluster, 1)
    await cluster.settle(2)
    await cluster[B].crash()
    old = cluster[B].copy_disk()
    old[0].epochs.epoch = replace(old[0].epochs.epoch, boot_id="of a start on the copy")
    await cluster[B].start()
    await cluster.settle(2)
    cluster.network.rule = lambda sender, to, message: (
        None if {sender, to} & {A, D} and _protocol(message) else 0.001
    )
    assert (await cluster.push(E, 2, 1)).kind is COMMITTED
    await cluster.settle(2)
    for node in (E, B, C):
        await cluster[node].crash()
    cluster[B].journal, cluster[B].store = old
    cluster[C].wipe()
    cluster.network.rule = lambda sender, to, message: (
        None if B in (sender, to) and isinstance(message, Ping | Pong) else 0.001
    )
    await cluster[B].start()
    assert standing(cluster, B) == "member", "it does not know yet"
    await cluster[C].start()


@simulated
async def test_a_wiped_node_does_not_restore_from_an_undetected_rolled_back_disk() -> None:
    """Only nodes 2, 3 and 5 stored the push.
    Nodes 1 and 4 can detect node-2's rollback, but the wiped node-3 cannot."""
    async with InProcessCluster((A, B, C, D, E)) as cluster:
        await _pushed_to_b_c_e_whereupon_b_is_set_back_and_c_wiped(cluster)
        await cluster.settle(10)
        assert (await cluster.push(A, 99, 1)).kind is not COMMITTED
        assert standing(cluster, C) == "rejoining"
        cluster.network.rule = lambda sender, to, message: 0.001
        await until(lambda: standing(cluster, B) == "rejoining", 5.0)
        await cluster[E].start()
        await until(lambda: standing(cluster, B) == standing(cluster, C) == "member", 60.0)
        await cluster.settle(5)
        assert await cluster.main(A) == 2
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_rejoining_node_stores_the_peer_epochs_reported_by_its_sources() -> None:
    async with InProcessCluster((A, B, C, D, E)) as cluster:
        await _pushed_to_b_c_e_whereupon_b_is_set_back_and_c_wiped(cluster)
        await cluster[B].crash()  # node-2 stays down while node-3 rejoins
        await cluster[E].start()
        await until(lambda: standing(cluster, C) == "member", 60.0)
        behind = cluster[B].journal.epochs.epoch
        assert behind.behind(cluster[C].journal.epochs.seen[B])
        assert not peers(cluster[C].runtime).epochs.counts(B, Origin(behind)), (
            "as a coordinator it does not count its promise"
        )
        cluster.network.rule = lambda sender, to, message: 0.001


@simulated
async def test_a_source_reports_the_epochs_of_all_nodes_except_the_requester() -> None:
    async with cluster_with_repository(settle_s=2) as cluster:
        serving = cluster[A].runtime.serving
        epochs = cluster[A].journal.epochs
        granted = await serving.on_question(B, Enrol(2, "life"))
        assert isinstance(granted, Enrolment)
        assert granted.granted is True
        assert granted.epoch == epochs.epoch
        page = await serving.on_question(B, AcceptorRecords(2, "life"))
        assert isinstance(page, AcceptorPage)
        assert page.epoch == epochs.epoch
        assert [node for node, _ in page.seen] == [C]
        refused = await serving.on_question(B, AcceptorRecords(2, "another life"))
        assert isinstance(refused, AcceptorPage)
        assert refused.granted is False
        assert refused.seen == ()


@simulated
async def test_a_request_from_a_rolled_back_disk_changes_nothing() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 2)
        await cluster.settle(2)
        epoch = replace(cluster[B].journal.epochs.epoch, writes=1, boot=0)
        voters = VoterSet.of((A, B, C)).digest
        claim = TaggedMessage("1", Claim(NAME.key, voters, Ballot(99, B, 0), 1.0))
        transport = cluster.network.places[A].transport
        promised = (await cluster[A].replica()).voter.record.promised
        assert transport is not None
        transport.arrive(B, claim, Origin(epoch))
        await cluster.settle(1)
        assert (await cluster[A].replica()).voter.record.promised == promised
        transport.arrive(B, claim, Origin(cluster[B].journal.epochs.epoch))
        await cluster.settle(1)
        assert (await cluster[A].replica()).voter.record.promised == Ballot(99, B, 0)


@simulated
async def test_a_rolled_back_disk_is_detected_even_after_all_nodes_restart() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 2)
        await cluster.settle(2)
        await cluster[B].crash()
        old = cluster[B].copy_disk()
        await cluster[B].start()
        await pushed(cluster, 3, first=3)
        await cluster.settle(8)  # the peer epochs have now been written to disk
        for node in (A, B, C):
            await cluster[node].crash()
        cluster[B].journal, cluster[B].store = old
        for node in (A, C, B):
            await cluster[node].start()
        await until(lambda: cluster[B].journal.identity.incarnation == 2, 20.0)
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1


@simulated
async def test_the_process_at_the_nodes_address_keeps_the_identity() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 3)
        await cluster.settle(2)
        await cluster[B].crash()
        clone = InProcessCluster((A, B, C))
        clone.network = cluster.network
        clone.signers = cluster.signers
        clone.members = cluster.members
        clone.epochs = 100
        clone[B].journal, clone[B].store = cluster[B].copy_disk()
        clone[B].journal.epochs.epoch = type(clone[B].journal.epochs.epoch)(
            1, "journal-of-node-2", 2, "the clone", 9
        )
        await cluster[B].start()
        await cluster.settle(1)
        # Both processes now send requests, but peers can reach only the clone.
        await clone[B].start()
        await cluster.settle(60)
        assert standing(cluster, B) == "stopped"
        assert standing(clone, B) == "member"
        assert (
            "another process uses the identity node-2" in cluster[B].service.status.state().problem
        )
        assert (await cluster.push(A, 4, 3)).kind is COMMITTED
        await clone[B].runtime.stop()


@simulated
async def test_a_copy_at_another_address_never_displaces_the_node_however_often_it_restarts() -> (
    None
):
    """Tests I9."""
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 3)
        await cluster.settle(2)
        clone = InProcessCluster((A, B, C))
        clone.network = copy(cluster.network)
        clone.signers = cluster.signers
        clone.members = cluster.members
        # Nobody can reach the clone.
        clone.network.places = {peer: cluster.network.places[peer] for peer in (A, C)}
        clone.epochs = 100
        clone[B].journal, clone[B].store = cluster[B].copy_disk()
        epoch = cluster[B].journal.epochs.epoch
        assert (await cluster.push(B, 4, 3)).kind is COMMITTED
        for start in (1, 2, 3):
            clone[B].journal.epochs.epoch = replace(
                epoch,
                boot=epoch.boot + 2 * start,
                boot_id=f"copy-{start}",
                writes_at_boot=epoch.writes,
            )
            await clone[B].start()
            await cluster.settle(10)
            assert standing(cluster, B) == "member"
            assert standing(clone, B) == "stopped"
            assert (
                "a copy of node-2 runs at another address"
                in cluster[A].service.status.state().problem
            )
            # As in a reply that the copy sends through the broker.
            origin = Origin(clone[B].journal.epochs.epoch)
            assert not cluster[A].runtime.cluster.peers.epochs.counts(B, origin)
            await cluster[B].crash()
            await cluster.settle(10)
            await cluster[B].start()
            await cluster.settle(10)
            await clone[B].runtime.stop()
        assert (await cluster.push(B, 5, 4)).kind is COMMITTED
        assert cluster[B].journal.identity.incarnation == 1


@simulated
async def test_an_interrupted_rejoin_restarts_with_a_higher_incarnation() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 3)
        await cluster.settle(2)
        await cluster[B].crash()
        cluster[B].wipe()
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, AcceptorRecords) else 0.001
        )
        await cluster[B].start()
        await until(lambda: cluster[B].journal.epochs.member_record.tried == 2, 20.0)
        await asyncio.sleep(0.5)
        await cluster[B].crash()
        assert cluster[B].journal.epochs.member_record.state is MemberState.REJOINING
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster[B].start()
        assert standing(cluster, B) == "rejoining"
        await until(lambda: standing(cluster, B) == "member", 20.0)
        assert cluster[B].journal.identity.incarnation > 2
        await cluster.settle(3)
        assert len(await cluster.positions()) == 1


@simulated
async def test_losing_a_majority_of_disks_blocks_writes_until_an_operator_intervenes() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 3)
        await cluster.settle(2)
        for node in (B, C):
            await cluster[node].crash()
            cluster[node].wipe()
        for node in (B, C):
            await cluster[node].start()
        await cluster.settle(10)
        assert standing(cluster, B) == "rejoining"
        assert standing(cluster, C) == "rejoining"
        assert (await cluster.push(A, 4, 3)).kind is ABORTED
        await cluster[B].runtime.membership.rejoin_from(frozenset({A}))
        await until(lambda: standing(cluster, B) == "member", 30.0)
        # A and B are a majority of the other nodes.
        await until(lambda: standing(cluster, C) == "member", 30.0)
        await cluster.settle(3)
        assert (await cluster.push(A, 4, 3)).kind is COMMITTED
        await cluster.settle(3)
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_journal_with_damaged_records_is_restored_while_the_node_runs() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 3)
        await cluster.settle(2)
        cluster[B].runtime.membership.lose("its journal is damaged")
        assert cluster[B].service.status.state().member_state == "rejoining"
        await until(lambda: standing(cluster, B) == "member", 20.0)
        await cluster.settle(3)
        assert len(await cluster.positions()) == 1
        assert (await cluster.push(B, 4, 3)).kind is COMMITTED


@pytest.mark.parametrize("broken", ["keep_attempt", "clear_rejoining", "replay_once", "restore"])
def test_a_bug_in_any_step_restarts_the_rejoin(
    broken: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failure must restart the rejoin even in steps that have no timeout, such as storing the
    incarnation number."""

    @simulated
    async def rejoins() -> None:
        async with cluster_with_repository() as cluster:
            runtime = cluster[B].runtime
            left = [2]

            def failing(
                method: Callable[..., Awaitable[object]],
            ) -> Callable[..., Awaitable[object]]:
                async def call(*args: object, **kwargs: object) -> object:
                    left[0] -= 1
                    if left[0] >= 0:
                        raise ValueError("a fault of ours")
                    return await method(*args, **kwargs)

                return call

            holder, name = {
                "replay_once": (replicas(runtime), "replay_once"),
                "restore": (Restoring, "restore"),
            }.get(broken, (cluster[B].journal.epochs, broken))
            monkeypatch.setattr(holder, name, failing(getattr(holder, name)))
            runtime.membership.lose("its journal is damaged")
            await until(lambda: standing(cluster, B) == "member", 60.0)
            assert left[0] < 0

    rejoins()


@pytest.mark.parametrize("ahead", [True, False])
def test_a_rejoin_does_not_wait_for_a_peer_whose_replica_is_set_aside(ahead: bool) -> None:
    """node-1 serves no history because its replica has diverged. node-2 must finish its rejoin
    anyway."""

    @simulated
    async def rejoins() -> None:
        async with cluster_with_repository() as cluster:
            await pushed(cluster, 1)
            await cluster.settle(2)
            base = (await cluster[A].replica()).register.position
            wrong = Change(
                NAME.key, base, ChangeKind.DELETE, (Request(TxnId("wrong"), "nobody", A, 1),)
            )
            await cluster[A].crash()
            await cluster[A].journal.write(CommitOp(NAME.key, wrong), at_ms=1)
            await cluster[A].journal.set_aside(
                NAME.key, SetAside(Cause.HISTORY, "it has a history that nobody else has")
            )
            await cluster[A].start()
            if not ahead:
                await pushed(cluster, 1, node=C, first=2)
            await cluster.settle(2)
            await cluster[B].crash()
            cluster[B].wipe()
            await cluster[B].start()
            await until(lambda: standing(cluster, B) == "member", 30.0)
            assert not (await cluster[B].replica()).aside
            await cluster.settle(2)
            # node-3 supplies the second vote.
            assert (await cluster.push(B, 3, 1 if ahead else 2)).kind is COMMITTED

    rejoins()


@simulated
async def test_a_rejoin_restores_a_change_that_a_set_aside_replica_accepted() -> None:
    """A push that node-1 and node-2 accepted may have been decided, even if node-1's history is
    faulty."""
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 1)
        await cluster.settle(2)
        cluster.network.rule = lambda sender, to, message: (
            None if C in (sender, to) and _protocol(message) else 0.001
        )
        assert (await cluster.push(A, 2, 1)).kind is COMMITTED
        await cluster[B].crash()
        await cluster[A].crash()
        await cluster[A].journal.set_aside(
            NAME.key, SetAside(Cause.HISTORY, "its disk was looked at")
        )
        cluster[B].wipe()
        await cluster[A].start()
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster[B].start()
        await until(lambda: standing(cluster, B) == "member", 30.0)
        await cluster.settle(5)
        assert await cluster.main(B) == await cluster.main(C) == 2


@simulated
async def test_a_node_that_is_not_a_member_refuses_enrolment() -> None:
    async with InProcessCluster() as cluster:
        cluster[B].runtime.membership.lose("its journal is damaged")
        with pytest.raises(NotAMember):
            await cluster[B].runtime.serving.on_question(C, Enrol(2, "life"))


@simulated
async def test_a_node_rejoins_after_being_superseded_by_a_short_lived_duplicate() -> None:
    """A second process enrolls with node-2's identity and an empty disk, and stops before it has
    restored anything. From then on, node-1 and node-3 ignore the answers of the healthy node-2.
    """
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 2)
        await cluster.settle(2)
        for node in (A, C):  # simulates the enrolment requests of the duplicate process
            await cluster[node].runtime.serving.on_question(
                B, Enrol(2, "a double with an empty disk")
            )
        await until(lambda: cluster[B].journal.identity.incarnation > 2, 20.0)
        await until(lambda: standing(cluster, B) == "member", 20.0)
        await until(lambda: not cluster[B].runtime.storage.fence.unrestored(NAME.key), 20.0)
        await cluster[C].crash()
        await cluster.settle(3)
        # B's own promise and vote count again.
        assert (await cluster.push(B, 3, 2)).kind is COMMITTED
        assert (await cluster.push(A, 4, 3)).kind is COMMITTED


@simulated
async def test_a_queued_push_is_answered_when_a_rejoin_begins() -> None:
    """The rejoin closes the replica, so the replica's state machine can no longer answer the push
    or release its write slot."""
    async with cluster_with_repository(writes_max=1, repository_writes_max=1) as cluster:
        await pushed(cluster, 1)
        cluster.network.rule = lambda sender, to, message: None if _protocol(message) else 0.001
        first = asyncio.create_task(cluster.push(B, 2, 1))
        await cluster.settle(0.1)
        second = asyncio.create_task(cluster.push(B, 3, 1))
        await cluster.settle(0.1)
        cluster[B].runtime.membership.lose("its journal is damaged")
        cluster.network.rule = lambda sender, to, message: 0.001
        assert (await asyncio.wait_for(first, 5)).kind is OutcomeKind.UNKNOWN
        refused = await asyncio.wait_for(second, 5)
        assert refused.kind == ABORTED
        assert refused.sent is False
        assert "rejoining" in refused.reason
        await until(lambda: standing(cluster, B) == "member", 20.0)
        await cluster.settle(3)
        # The slots are free again.
        await pushed(cluster, 1, node=B, first=await cluster.main(B) + 1)


@simulated
async def test_concurrent_operator_overrides_start_only_one_rejoin_attempt() -> None:
    """If two attempts ran, the slower one would continue after the rejoin and invalidate the node's
    new incarnation."""
    async with InProcessCluster() as cluster:
        for node in (B, C):
            await cluster[node].crash()
            cluster[node].wipe()
        for node in (B, C):
            await cluster[node].start()
        await cluster.settle(3)
        assert standing(cluster, B) == "rejoining"
        take = cluster[B].runtime.membership.rejoin_from
        await asyncio.gather(take(frozenset({A})), take(frozenset({A})))
        ours = [task for task in asyncio.all_tasks() if "Membership._run" in repr(task.get_coro())]
        assert len(ours) == 2, "one each of B and C"


@simulated
async def test_a_node_that_is_fenced_twice_stops_and_lists_the_possible_causes() -> None:
    """The peers grant a newer incarnation again after the first rejoin, although no duplicate
    process is running."""
    async with cluster_with_repository(settle_s=2) as cluster:
        for _ in range(2):
            newer = cluster[B].journal.identity.incarnation + 1
            for node in (A, C):
                await cluster[node].runtime.serving.on_question(
                    B, Enrol(newer, f"a double that asked for {newer}")
                )
            await cluster.settle(30)
        assert standing(cluster, B) == "stopped"
        problem = cluster[B].service.status.state().problem
        assert "it has rejoined once since its start" in problem
        assert "or this disk was rolled back again, or an operator accepted a loss" in problem
        await cluster[B].crash()
        await cluster[B].start()
        await until(lambda: standing(cluster, B) == "member", 30.0)


@simulated
async def test_a_rejoin_completes_despite_missing_objects_if_the_operator_accepts_data_loss() -> (
    None
):
    async with cluster_with_repository() as cluster:
        assert (await cluster.push(A, 1, content=b"L" * 600_000)).kind is COMMITTED
        await cluster.settle(5)
        await cluster[C].crash()
        await cluster[B].crash()
        cluster[B].wipe()
        cluster[A].store.repositories[str(NAME)].packs.clear()
        cluster[A].store.staged.clear()
        await cluster[B].start()
        await cluster.settle(5)
        runtime = cluster[B].runtime
        await runtime.membership.rejoin_from(frozenset({A}))
        await cluster.settle(30)
        assert not runtime.membership.refusal
        with pytest.raises(ReadUnavailable, match="missing"):
            await cluster.main(B, Consistency.LOCAL)


@simulated
async def test_a_node_that_lost_only_its_journal_reuses_the_data_on_its_disk() -> None:
    """Reapplying the last deletion would remove the recreated repository and force a full
    download."""
    async with cluster_with_repository() as cluster:
        await cluster.delete(A)
        await cluster.create()
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        assert (await cluster.push(A, 2, 1, content=b"L" * 600_000)).kind is COMMITTED
        await cluster.settle(5)
        box = cluster[B]
        before = dict(box.store.repositories[str(NAME)].packs)
        await box.crash()
        box.journal = MemoryJournal(B, journal="another")
        fetched = cluster.network.sent[B, "Download"]
        await box.start()
        await cluster.settle(60)
        assert standing(cluster, B) == "member"
        assert box.store.repositories[str(NAME)].packs == before
        assert cluster.network.sent[B, "Download"] == fetched
        assert await cluster.main(B) == 2


@simulated
async def test_a_node_stops_answering_and_reports_why_if_its_journal_is_removed() -> None:
    async with cluster_with_repository() as cluster:
        await pushed(cluster, 1)
        runtime = cluster[B].runtime
        journal = cluster[B].journal
        journal.gone = "it was removed"
        journal.failure = StorageError("it was removed")
        # The first component to notice the removal raises this.
        with pytest.raises(NotAMember, match="it was removed"):
            await cluster.read(B, consistency=Consistency.LOCAL)
        async with asyncio.timeout(1.0):
            await runtime.journal_abandoned.wait()
        runtime.membership.wants = "a disk"
        state = cluster[B].service.status.state()
        assert state.member_state == "rejoining"
        assert state.ready is False
        assert state.write_ready is False
        assert state.problem == "this node is rejoining: it was removed; it waits for a disk"
        await cluster.settle(1)
        (seen,) = [peer for peer in cluster[A].service.status.state().peers if peer.node == B]
        assert seen.state == "suspected"
        assert (await cluster.push(A, 2, 1)).kind is COMMITTED
        journal.failure = None  # allows the journal to be closed


@simulated
async def test_a_permanently_stopped_node_stays_stopped_if_its_journal_is_removed() -> None:
    """The operator may have kept the duplicate node, and removed this node's data directory on
    purpose."""
    async with InProcessCluster() as cluster:
        runtime = cluster[B].runtime
        journal = cluster[B].journal
        runtime.membership._rejoined = True
        runtime.membership._on_outdated(A, "another process has its identity")
        journal.gone = "it was removed"
        await cluster.settle(5)
        assert not runtime.journal_abandoned.is_set()
        assert standing(cluster, B) == "stopped"
