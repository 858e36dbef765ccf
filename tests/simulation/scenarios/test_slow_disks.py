"""Slow disks and distant voters make pushes slower, but cause neither refusals nor more attempts
(C14, C15)."""

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Announced, Delayed, Withdrawn
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.timing import Timing
from tests.simulation.scenarios.conditions import Conditions
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.scenarios.values import creation, update
from tests.support.crowd import Crowd

A, B, C = VOTERS = tuple(NodeId(f"node-{n}") for n in (1, 2, 3))


class SlowDisks(Conditions):
    fragile = False
    network_s = 0.001

    def __init__(self, sync_s):
        self.sync_s = dict(zip(VOTERS, sync_s, strict=True))
        self.away = set()

    def journal_delays(self, node):
        return 0.0, self.sync_s[node]

    def reaches(self, sim, one, other):
        return not self.away & {one, other}


def cluster(*sync_s):
    return Simulator(3, SlowDisks(sync_s), history=[creation(VoterSet.of(VOTERS))])


def submit(sim, node, txn):
    sim.nodes[node].submit(TxnId(txn), ChangeKind.UPDATE, (update(txn, "-", txn),))


def push(sim, node, txn):
    """Returns the first answer to a push, and how long it took."""
    began_at = sim.now
    submit(sim, node, txn)
    while txn not in sim.invariants.outcomes:
        sim.run(sim.next_at)
    return sim.invariants.outcomes[txn][0].kind, sim.now - began_at


@pytest.mark.parametrize("sync_s", [0.3, 1.5, 20.0])
def test_a_push_waits_for_two_syncs_in_a_row_and_for_one_if_its_node_owns_the_round(sync_s):
    sim = cluster(sync_s, sync_s, sync_s)
    assert push(sim, A, "first") == (OutcomeKind.COMMITTED, pytest.approx(2 * sync_s, abs=0.01))
    assert push(sim, A, "second") == (OutcomeKind.COMMITTED, pytest.approx(sync_s, abs=0.01))
    assert sim.nodes[B].disk.record.promised.round == 1


def test_a_push_waits_no_longer_than_the_limit():
    kind, waited_s = push(cluster(0.001, 100.0, 100.0), A, "t")
    assert kind is OutcomeKind.ABORTED
    assert waited_s == pytest.approx(Timing().limit_s, abs=0.01)


def test_a_push_is_given_up_at_the_deadline_after_slow_voters_fall_silent():
    sim = cluster(0.001, 30.0, 30.0)
    timing = Timing()
    sim.after(5.0, sim.conditions.away.update, {B, C})
    kind, waited_s = push(sim, A, "t")
    assert kind is OutcomeKind.ABORTED
    assert waited_s == pytest.approx(5.0 + timing.prepare_s, abs=2 * timing.keepalive_s)


def test_a_coordinator_with_the_only_slow_disk_does_not_hold_up_the_other_nodes():
    sim = cluster(0.001, 0.001, 0.001)
    sim.delegations = True
    push(sim, A, "first")
    sim.conditions.sync_s[A] = 20.0
    submit(sim, A, "slow")
    sim.run(sim.now + 0.2)
    kind, waited_s = push(sim, B, "other")
    assert kind is OutcomeKind.COMMITTED
    assert waited_s < 1.5


def test_a_pause_of_the_coordinator_is_not_taken_for_silence():
    sim = cluster(1.0, 1.0, 1.0)
    sim.after(1.5, setattr, sim.nodes[A], "paused_until", 9.0)
    assert push(sim, A, "t")[0] is OutcomeKind.COMMITTED


def test_an_announced_push_does_not_take_the_round_from_a_slow_owner():
    sim = cluster(1.5, 1.5, 1.5)
    sim.after(1.0, sim.nodes[C].feed, Announced())
    assert push(sim, A, "t") == (OutcomeKind.COMMITTED, pytest.approx(3.0, abs=0.01))


def test_a_withdrawn_request_is_refused_only_while_it_is_queued():
    sim = cluster(1.0, 1.0, 1.0)
    submit(sim, A, "proposed")
    sim.run(1.5)
    submit(sim, A, "queued")
    coordinator = sim.nodes[A].coordinator
    assert "vote of node-2 or node-3" in coordinator.waits_for("proposed")
    assert "earlier change" in coordinator.waits_for("queued")
    for txn in ("proposed", "queued"):
        sim.nodes[A].feed(Withdrawn(TxnId(txn)))
    sim.run(5.0)
    told = {txn: outcomes[0].kind for txn, outcomes in sim.invariants.outcomes.items()}
    assert told == {"proposed": OutcomeKind.COMMITTED, "queued": OutcomeKind.ABORTED}


def test_a_withdrawn_request_is_recalled_from_the_owners_queue():
    sim = cluster(0.001, 0.001, 0.001)
    sim.delegations = True
    push(sim, A, "first")
    sim.conditions.sync_s = dict.fromkeys(VOTERS, 5.0)
    submit(sim, A, "slow")
    sim.run(sim.now + 0.5)
    submit(sim, B, "left")
    sim.run(sim.now + 0.5)
    assert sim.nodes[B].coordinator.waits_for("left").startswith("node-1")
    sim.nodes[B].feed(Withdrawn(TxnId("left")))
    sim.run(sim.now + 59)
    assert sim.invariants.outcomes["slow"][0].kind is OutcomeKind.COMMITTED
    assert sim.invariants.outcomes["left"][0].kind is OutcomeKind.ABORTED


def test_a_hung_coordinator_that_misses_a_voter_gives_way_before_the_limit():
    sim = cluster(0.001, 0.001, 0.001)
    sim.nodes[A].suspect(frozenset({C}))
    submit(sim, A, "hung")
    sim.conditions.sync_s[A] = 1000.0  # its claim succeeds, and its next write hangs
    sim.run(sim.now + 1)
    assert push(sim, B, "other") == (
        OutcomeKind.COMMITTED,
        pytest.approx(Timing().limit_s / 2, abs=2),
    )


@pytest.mark.parametrize("delegations", [True, False])
@pytest.mark.parametrize(
    ("hop_s", "sync_s"), [(0.002, 0.3), (0.002, 1.5), (0.15, 0.002), (0.15, 0.3)]
)
def test_a_crowd_needs_no_more_attempts_on_slow_disks_or_far_apart(hop_s, sync_s, delegations):
    round_s = sync_s + 2 * hop_s
    crowd = Crowd(
        3, 9, hop_s, delegations=delegations, hops=int(25 * round_s / hop_s), sync_s=sync_s
    ).run()
    pushes = len(crowd.waits_s)
    sent = crowd.uneven.sent
    assert crowd.refused == 0
    assert sent["Abort"] <= 4
    if delegations:
        assert sent["Claim"] <= 10
        assert crowd.waits_s[pushes // 2] < 4 * round_s


def test_the_longer_waits_after_a_slow_round_trip_do_not_use_up_the_deadline():
    """B loses its claim to C, which is then cut off but not suspected.
    A would answer at any time."""
    sim = cluster(0.001, 0.001, 0.001)
    sim.nodes[B].feed(Delayed(Timing().prepare_s))
    sim.after(0.0005, sim.nodes[C].feed, Announced())
    sim.after(0.0007, sim.conditions.away.add, C)
    assert push(sim, B, "t")[0] is OutcomeKind.COMMITTED


def test_a_distant_voter_gets_the_pending_request_when_it_is_no_longer_suspected():
    """B never answers. A has skipped C, and its next resend would follow the deadline."""
    sim = cluster(0.001, 0.001, 0.001)
    sim.conditions.away.add(B)
    sim.nodes[A].feed(Delayed(Timing().prepare_s))
    sim.nodes[A].suspect(frozenset({C}))
    sim.after(0.05, sim.nodes[A].suspect, frozenset())
    kind, took_s = push(sim, A, "t")
    assert kind is OutcomeKind.COMMITTED
    assert took_s < Timing().resend_s


@pytest.mark.parametrize("round_trip_s", [0.1, 0.16])
def test_a_long_round_trip_alone_does_not_keep_the_next_node_from_claiming_early(round_trip_s):
    sim = cluster(0.005, 0.005, 0.005)
    sim.conditions.network_s = sim.conditions.direct_s = round_trip_s / 2
    for node in VOTERS:
        sim.nodes[node].feed(Delayed(2 * round_trip_s))
    push(sim, A, "first")
    sim.run(sim.now + round_trip_s)
    sim.nodes[B].feed(Announced())
    sim.run(sim.now + 1.1 * round_trip_s)
    assert push(sim, B, "second") == (OutcomeKind.COMMITTED, pytest.approx(round_trip_s, abs=0.02))


def test_one_slow_heartbeat_at_the_owner_does_not_let_a_rival_take_its_round():
    sim = cluster(1.5, 0.001, 1.5)
    sim.delegations = True
    push(sim, A, "first")
    sim.run(sim.now + 10)
    sim.nodes[A].feed(Delayed(Timing().prepare_s))
    submit(sim, A, "second")
    sim.run(sim.now + 0.25)
    assert push(sim, B, "third")[0] is OutcomeKind.COMMITTED
    assert sim.nodes[B].disk.record.promised.round == 1
