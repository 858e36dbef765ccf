"""A thin link or a short outage delays a push, but neither fails it nor multiplies its bytes (C5,
C8, C16)."""

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Prepare
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.timing import Timing
from node.protocol.transit import CARRIED_BYTES_MAX, tiny_bytes, transit_s
from tests.simulation.scenarios.links import Links, bytes_of
from tests.simulation.scenarios.script import Rule, ScriptedConditions
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.scenarios.values import bulky_updates, creation, pack

A, B, C = VOTERS = tuple(NodeId(f"node-{n}") for n in (1, 2, 3))


class Recorded(ScriptedConditions):
    """Remembers when B was sent each prepare."""

    def __init__(self):
        super().__init__()
        self.prepares = []

    def deliveries(self, sim, sender, to, envelope):
        if to == B and isinstance(envelope.messages[0], Prepare):
            self.prepares.append((sim.now, envelope.messages[0]))
        return super().deliveries(sim, sender, to, envelope)


def cluster(*, thin=False, outage_s=15.0):
    history = [creation(VoterSet.of(VOTERS))]
    sim = Simulator(3, Recorded(), timing=Timing(outage_s=outage_s), history=history)
    sim.links = Links(sim, 2e6) if thin else None
    return sim


def submit(sim, node, txn, kilobytes=1, packs=()):
    updates = bulky_updates(txn, kilobytes)
    sim.nodes[node].submit(TxnId(txn), ChangeKind.UPDATE, updates, packs)
    return bytes_of(*updates, *packs)


def first_answer(sim, txn):
    while txn not in sim.invariants.outcomes:
        sim.run(sim.next_at)
    return sim.invariants.outcomes[txn][0]


def cut_off_after_the_prepare(sim):
    submit(sim, A, "t")
    sim.run(0.025)
    sim.conditions.away.add(A)


@pytest.mark.parametrize(("kilobytes", "pack_bytes"), [(1, 60_000), (1, 400_000), (600, 1000)])
def test_each_peer_is_sent_a_push_about_once_over_a_thin_link(kilobytes, pack_bytes):
    sim = cluster(thin=True)
    pushed_bytes = submit(sim, A, "t", kilobytes, (pack("t", pack_bytes),))
    assert first_answer(sim, "t").kind is OutcomeKind.COMMITTED
    sim.run(sim.now + 20)
    assert 2 * pushed_bytes <= sim.links.sent_bytes < 2 * 1.5 * pushed_bytes


def test_a_claim_does_not_fetch_a_committed_change():
    sim = cluster(thin=True)
    submit(sim, A, "large", 100)
    sim.run(10)
    before = sim.links.sent_bytes
    submit(sim, B, "small")
    assert first_answer(sim, "small").kind is OutcomeKind.COMMITTED
    assert sim.links.sent_bytes - before < 16_000


def test_a_large_delegation_is_not_recalled_while_it_is_in_transit():
    sim = cluster(thin=True)
    sim.delegations = True
    submit(sim, A, "first")
    sim.run(0.05)
    submit(sim, B, "second", 1, tuple(pack(f"p{n}", 60_000) for n in range(4)))
    assert first_answer(sim, "second").kind is OutcomeKind.COMMITTED
    assert sim.invariants.delegated == ["second"]
    assert sim.nodes[C].disk.record.promised.node == A


def test_a_batch_holds_no_more_tiny_packs_than_one_prepare_carries():
    sim = cluster()
    for number in range(6):
        submit(sim, A, f"p{number}", 1, (pack(f"p{number}", 60_000),))
    sim.run(1)
    changes = [prepare.change for _, prepare in sim.conditions.prepares]
    assert [len(change.requests) for change in changes] == [4, 2]
    assert tiny_bytes(changes[0].packs) <= CARRIED_BYTES_MAX


def test_the_wait_before_a_large_prepare_is_repeated_doubles():
    """A finishes the change that it has found, so it never gives up."""
    sim = cluster()
    sim.conditions.rules += [Rule("drop", "vote", node, C, 99) for node in (A, B)]
    submit(sim, C, "t", 200)
    sim.run(0.1)
    sim.nodes[C].crash()
    sim.conditions.prepares.clear()
    sim.conditions.rules += [Rule("drop", "prepare", A, B, 99), Rule("drop", "claim", B, A, 99)]
    submit(sim, A, "next")
    sim.run(15)
    (first_at, prepare), (second_at, _), (third_at, _), *_ = sim.conditions.prepares
    takes_s = transit_s(prepare.change, 2)
    assert takes_s < second_at - first_at < 2 * takes_s
    assert 2 * takes_s < third_at - second_at < 3 * takes_s


def test_a_push_that_an_outage_interrupts_can_be_repeated_as_soon_as_it_ends():
    sim = cluster()
    sim.conditions.rules += [Rule("drop", "prepare", A, node, 1) for node in (B, C)]
    cut_off_after_the_prepare(sim)
    sim.at(10.0, sim.conditions.away.clear)
    assert first_answer(sim, "t").unanswered
    assert 10.0 < sim.now < 10.1 + sim.timing.resend_s


def test_a_push_that_the_others_finish_during_an_outage_is_reported_as_committed():
    sim = cluster()
    cut_off_after_the_prepare(sim)
    sim.at(10.0, sim.conditions.away.clear)
    assert first_answer(sim, "t").kind is OutcomeKind.COMMITTED


@pytest.mark.parametrize(("outage_s", "waited_s"), [(0.0, 2.6), (15.0, 15.0), (300.0, 60.6)])
def test_a_push_is_unknown_once_the_outage_or_the_limit_is_exceeded(outage_s, waited_s):
    sim = cluster(outage_s=outage_s)
    cut_off_after_the_prepare(sim)
    assert first_answer(sim, "t").kind is OutcomeKind.UNKNOWN
    assert sim.now == pytest.approx(waited_s, abs=0.05)


def test_a_push_that_is_voted_down_does_not_count_as_unanswered():
    sim = cluster()
    sim.conditions.without_objects |= {B, C}
    submit(sim, A, "t", 1, (pack("t"),))
    outcome = first_answer(sim, "t")
    assert outcome.kind is OutcomeKind.ABORTED
    assert not outcome.unanswered
