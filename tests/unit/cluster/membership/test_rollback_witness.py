"""A rolled-back disk is detected even if all peers that saw the node's later epoch are unreachable
(R4)."""

from node.cluster.membership.membership import Membership
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Ping, Pong, Prepare, Promise
from node.protocol.model.ids import NodeId
from node.protocol.unset import UNSET
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated
from tests.support.waiting import until

D = NodeId("node-4")
E = NodeId("node-5")


async def forget_a_vote(cluster, unaware):
    """B votes for a push through C while the ``unaware`` nodes are down.
    Then B is stopped and its disk is rolled back."""
    await cluster.create(A)
    await cluster.settle(2)
    for node in (B, *unaware):
        await cluster[node].crash()
    copy = cluster[B].copy_disk()
    await cluster[B].start()
    await cluster.settle(2)
    assert (await cluster.push(C, 1, content=b"1")).kind is OutcomeKind.COMMITTED
    await cluster.settle(1)
    await cluster[B].crash()
    cluster[B].journal, cluster[B].store = copy
    cluster[B].journal.epochs.next_start()
    cluster.network.cut.add(frozenset((B, C)))


@simulated
async def test_a_starting_node_detects_its_rollback_although_the_witness_is_unreachable(
    monkeypatch,
):
    tell = Membership.seen_of_others
    monkeypatch.setattr(
        Membership, "seen_of_others", lambda self, ping: tell(self, ping) if ping.about else UNSET
    )
    async with InProcessCluster() as cluster:
        await forget_a_vote(cluster, [A])
        await cluster[A].start()
        await cluster[B].start()
        assert cluster[B].runtime.membership.view().member_state == "rejoining"


@simulated
async def test_heartbeats_relay_the_epochs_that_an_unreachable_peer_has_seen():
    async with InProcessCluster() as cluster:
        await forget_a_vote(cluster, [A])
        await cluster[B].start()
        assert cluster[B].runtime.membership.view().member_state == "member"
        await cluster[A].start()
        await until(
            lambda: cluster[B].runtime.membership.view().member_state == "rejoining", every_s=0.1
        )


@simulated
async def test_a_promise_is_discarded_when_a_peer_reports_the_rollback_of_the_voter(monkeypatch):
    """B, C and E acknowledged a push. B was rolled back, but D saw B's later epoch.
    A, B and D must not replace the push."""
    monkeypatch.setattr(Membership, "seen_of_others", lambda *_: UNSET)
    async with InProcessCluster((A, B, C, D, E)) as cluster:
        network = cluster.network
        network.cut |= {frozenset((D, C)), frozenset((D, E))}
        network.rule = lambda sender, to, message: (
            None if (sender, to) == (D, B) and not isinstance(message, Ping | Pong) else 0.001
        )
        await forget_a_vote(cluster, [A])
        await cluster[C].crash()
        await cluster[E].crash()
        network.cut.add(frozenset((B, D)))
        network.rule = lambda sender, _, message: (
            0.05 if sender == D and isinstance(message, Promise) else 0.001
        )
        await cluster[B].start()
        await cluster[A].start()
        await cluster.settle(2)
        network.log.clear()
        assert (await cluster.push(A, 2, content=b"2")).kind is OutcomeKind.ABORTED
        assert {sender for sender, _, message in network.log if isinstance(message, Promise)} == {
            B,
            D,
        }
        assert not any(isinstance(message, Prepare) for _, _, message in network.log)
