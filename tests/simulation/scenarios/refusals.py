"""Checks that every refusal was justified (C14).

A request may end without its change only if it has waited for the limit, if its own node was in
trouble, or if too few voters for a quorum were free of trouble. Slowness is no trouble, and neither
is a pause of the request's own node. Trouble on a link counts against both of its ends, except the
request's own node.
"""

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import NodeId, TxnId
from tests.simulation.scenarios.invariants import Broken

if TYPE_CHECKING:
    from tests.simulation.scenarios.simulator import Simulator

RECOVERY_S = 2.0
"""How long trouble may affect requests after it has ended."""


@dataclass(slots=True)
class Trouble:
    nodes: tuple[NodeId, ...]
    began_at: float
    ends_at: float
    silence: bool
    """Whether the nodes are merely unheard by others, but can still serve their own clients."""


class Refusals:
    """Records the trouble that faults cause, and judges refusals by it."""

    def __init__(self, sim: Simulator) -> None:
        self._sim = sim
        self._troubles: list[Trouble] = []
        self._down: dict[NodeId, Trouble] = {}
        self.exempt: set[TxnId] = set()
        """Withdrawn requests, and handovers, which the rebalancer repeats."""

    def silent(self, *nodes: NodeId, lasts_s: float = 0.0) -> None:
        self._troubles.append(Trouble(nodes, self._sim.now, self._sim.now + lasts_s, silence=True))

    def unable(self, node: NodeId, lasts_s: float = 0.0) -> None:
        self._troubles.append(
            Trouble((node,), self._sim.now, self._sim.now + lasts_s, silence=False)
        )

    def down(self, node: NodeId) -> None:
        if node not in self._down:
            self.unable(node, math.inf)
            self._down[node] = self._troubles[-1]

    def back(self, node: NodeId) -> None:
        trouble = self._down.pop(node, None)
        if trouble:
            trouble.ends_at = self._sim.now

    def check(
        self, txn: TxnId, node: NodeId, submitted_at: float, answered_at: float, outcome: Outcome
    ) -> None:
        """Raises ``Broken`` unless the first answer to a request was justified."""
        sim = self._sim
        if (
            outcome.kind not in (OutcomeKind.ABORTED, OutcomeKind.UNKNOWN)
            or outcome.moved
            or txn in self.exempt
        ):
            return
        if answered_at - submitted_at >= sim.timing.limit_s - sim.timing.prepare_s:
            return
        troubles = [
            each
            for each in self._troubles
            if each.began_at <= answered_at and submitted_at <= each.ends_at + RECOVERY_S
        ]
        if any(node in each.nodes and not each.silence for each in troubles):
            return
        troubled = {name for each in troubles for name in each.nodes} - {node}
        for voters in sim.invariants.reference.in_force.values():
            if len(set(voters.nodes) - troubled) < voters.quorum(sim.quorum):
                return
        waited = f"{outcome.kind.value} after {answered_at - submitted_at:.3f} s ({outcome.reason})"
        raise Broken(
            f"{txn} of {node} was answered {waited}, "
            f"and only {sorted(troubled) or 'nobody'} had trouble"
        )
