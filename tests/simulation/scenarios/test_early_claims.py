"""A node claims a round when a client announces a push, unless that would slow another client
(C13)."""

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Announced
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.timing import Timing
from tests.simulation.scenarios.envelope import Envelope
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.scenarios.values import creation, update
from tests.support.crowd import Uneven

HOP_S = 0.04
PACKING_S = 2.5 * HOP_S
"""The time between a request for refs and the push: the read's round trip, and the client's own
work."""
OWNED = 1
"""How many round trips a push takes after its arrival, if the node owns the round."""
CLAIMED = 2
"""How many it takes if the node must claim a round first."""


class Even(Uneven):
    """Every message takes exactly one hop, and writes take no time."""

    def __init__(self) -> None:
        super().__init__(HOP_S, 0)
        self.slow_prepares = False
        """Whether prepares take longer than a claim, as those of a large change do."""
        self.senders: set[tuple[NodeId, str]] = set()

    def about(self, time_s: float) -> float:
        return time_s

    def deliveries(
        self, sim: Simulator, sender: NodeId, to: NodeId, envelope: Envelope
    ) -> list[float]:
        kinds = [type(message).__name__ for message in envelope.messages]
        self.sent.update(kinds)
        self.senders.update((sender, kind) for kind in kinds)
        return [10 * HOP_S if self.slow_prepares and "Prepare" in kinds else HOP_S]

    def journal_delays(self, node: NodeId) -> tuple[float, float]:
        return 0.0001, 0.0


class Cluster:
    def __init__(self) -> None:
        self.network = Even()
        self.sim = Simulator(
            3, self.network, history=[creation(VoterSet.of(NodeId(f"node-{n}") for n in (1, 2, 3)))]
        )
        self._pushes = 0

    @property
    def claims(self) -> int:
        return self.network.sent["Claim"] // 2

    def wait(self, time_s: float) -> None:
        self.sim.run(self.sim.now + time_s)

    def announce(self, number: int) -> None:
        self.sim.nodes[NodeId(f"node-{number}")].feed(Announced())

    def dry_runs(self, number: int, lasts_s: float) -> None:
        for step in range(int(lasts_s / 0.03)):
            self.sim.after(0.03 * step, self.announce, number)

    def push(self, number: int, *, announced: bool = True) -> int:
        """Pushes through a node, waits until all nodes know the outcome, and returns the round
        trips after the push arrived."""
        if announced:
            self.announce(number)
            self.wait(PACKING_S)
        self._pushes += 1
        txn = TxnId(f"t{self._pushes}")
        began_at = self.sim.now
        invariants = self.sim.invariants
        self.sim.nodes[NodeId(f"node-{number}")].submit(
            txn, ChangeKind.UPDATE, (update(txn, "-", txn),)
        )
        while txn not in invariants.outcomes:
            self.wait(HOP_S / 4)
        assert invariants.outcomes[txn][-1].kind is OutcomeKind.COMMITTED
        self.wait(1.5 * HOP_S)
        return round((invariants.answered_at[txn] - began_at) / (2 * HOP_S))


def test_an_announced_push_needs_only_its_prepare_through_any_node() -> None:
    cluster = Cluster()
    assert [cluster.push(number) for number in (1, 2, 3) * 3] == [OWNED] * 9
    assert [cluster.push(number, announced=False) for number in (1, 2, 3)] == [CLAIMED] * 3


def test_a_busy_owner_keeps_its_round() -> None:
    cluster = Cluster()
    cluster.push(1)
    cluster.push(1)
    cluster.dry_runs(2, 2.0)
    cluster.dry_runs(3, 2.0)
    assert [cluster.push(1) for _ in range(10)] == [OWNED] * 10
    assert cluster.claims == 1


def test_a_loop_of_dry_runs_claims_only_once() -> None:
    cluster = Cluster()
    cluster.dry_runs(2, 30.0)
    for _ in range(10):
        cluster.wait(2.0)
        assert cluster.push(1) == OWNED
    assert cluster.claims == 2


def test_a_former_owner_does_not_wait_for_a_push_that_never_comes() -> None:
    cluster = Cluster()
    cluster.push(1)
    cluster.announce(2)
    cluster.wait(1.5 * HOP_S)
    assert cluster.claims == 2
    assert cluster.push(1, announced=False) == CLAIMED


def test_a_new_claim_is_not_preempted_before_its_turn() -> None:
    cluster = Cluster()
    cluster.announce(1)
    cluster.wait(1.5 * HOP_S)
    cluster.announce(2)
    assert cluster.push(1) == OWNED
    assert cluster.claims == 1


def test_a_wasted_claim_suspends_early_claims_for_a_while() -> None:
    cluster = Cluster()
    cluster.announce(1)
    cluster.wait(1.0)
    assert [cluster.push(number) for number in (2, 1, 2, 1, 2)] == [
        OWNED,
        CLAIMED,
        OWNED,
        CLAIMED,
        OWNED,
    ]
    cluster.wait(Timing().wasted_claim_s)
    assert cluster.push(1) == OWNED


def test_the_round_of_a_dead_owner_is_claimed_early() -> None:
    cluster = Cluster()
    cluster.push(1)
    cluster.sim.nodes[NodeId("node-1")].crash()
    for name in ("node-2", "node-3"):
        cluster.sim.nodes[NodeId(name)].suspect(frozenset({NodeId("node-1")}))
    assert [cluster.push(number) for number in (2, 3, 2)] == [OWNED] * 3


def test_an_unused_claim_settles_the_change_that_it_has_interrupted() -> None:
    cluster = Cluster()
    cluster.push(1)
    cluster.network.slow_prepares = True
    cluster.sim.after(0.001, cluster.announce, 2)
    cluster.push(1, announced=False)
    assert ("node-2", "Abort") in cluster.network.senders
