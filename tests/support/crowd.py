"""Simulates many clients that push to one repository over an uneven network."""

import random
from collections import Counter
from dataclasses import dataclass, field

from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.events import Delayed
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.quorum import VoterSet
from tests.simulation.scenarios.conditions import Conditions
from tests.simulation.scenarios.envelope import Envelope
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.scenarios.values import creation, update

HOPS = 600
"""The duration of a run, in network hops."""


class Uneven(Conditions):
    """A message takes about ``hop_s``, and a write ``sync_s`` or else half as long.
    Messages stay in order."""

    fragile = False

    def __init__(self, hop_s: float, seed: int, sync_s: float = 0.0) -> None:
        self.sync_s = sync_s
        self.hop_s = hop_s
        self.random = random.Random(seed)
        self.sent = Counter[str]()
        self.direct_s = self.network_s = hop_s
        self._arrives_at: dict[tuple[NodeId, NodeId], float] = {}

    def about(self, time_s: float) -> float:
        return time_s * self.random.lognormvariate(-0.125, 0.5)

    def deliveries(
        self, sim: Simulator, sender: NodeId, to: NodeId, envelope: Envelope
    ) -> list[float]:
        self.sent.update(type(tagged).__name__ for tagged in envelope.messages)
        at = self._arrives_at[sender, to] = max(
            self._arrives_at.get((sender, to), 0.0), sim.now + self.about(self.hop_s)
        )
        return [at - sim.now]

    def journal_delays(self, node: NodeId) -> tuple[float, float]:
        return (0.0, self.about(self.sync_s)) if self.sync_s else (self.about(self.hop_s / 2), 0.0)

    def spread(self, node: NodeId) -> float:
        return self.random.random()


@dataclass
class Crowd:
    """Each client has its own branch, and pauses for about two hops between pushes."""

    nodes: int
    clients: int
    hop_s: float
    seed: int = 0
    delegations: bool = False
    hops: int = HOPS
    sync_s: float = 0.0
    waits_s: list[float] = field(default_factory=list)
    refused: int = 0

    def run(self) -> Crowd:
        self.uneven = Uneven(self.hop_s, self.seed, self.sync_s)
        voters = VoterSet.of(NodeId(f"node-{n + 1}") for n in range(self.nodes))
        self._sim = sim = Simulator(self.nodes, self.uneven, history=[creation(voters)])
        sim.delegations = self.delegations
        self._waiting: dict[TxnId, tuple[int, int, float]] = {}
        self._judge = sim.invariants.answered  # type: ignore[method-assign, assignment]
        sim.invariants.answered = self._answered  # type: ignore[method-assign, assignment]
        for node in sim.nodes.values():
            node.feed(Delayed(4 * self.hop_s))
        for client in range(self.clients):
            self._think(client, 0)
        sim.run(self.hops * self.hop_s)
        self.waits_s.sort()
        return self

    def _think(self, client: int, pushed: int) -> None:
        self._sim.after(self.uneven.about(2 * self.hop_s), self._push, client, pushed)

    def _push(self, client: int, pushed: int) -> None:
        sim = self._sim
        txn = TxnId(f"c{client}-{len(self.waits_s) + self.refused}")
        self._waiting[txn] = (client, pushed, sim.now)
        moved = update(f"b{client}", str(pushed) if pushed else "-", str(pushed + 1))
        sim.nodes[sim.voters.nodes[client % self.nodes]].submit(txn, ChangeKind.UPDATE, (moved,))

    def _answered(self, submitted: TxnId, outcome: Outcome) -> None:
        self._judge(submitted, outcome)
        if submitted in self._waiting:
            client, pushed, began_at = self._waiting.pop(submitted)
            if committed := outcome.kind is OutcomeKind.COMMITTED:
                self.waits_s.append(self._sim.now - began_at)
            self.refused += not committed
            self._think(client, pushed + committed)
