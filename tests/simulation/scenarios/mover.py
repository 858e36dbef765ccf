"""Performs handovers on a test node. The node asks whether the new voters are ready (P3), and drops
its copy once it is no longer a voter (P7, P8, P13)."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from node.protocol.effects import CheckReadiness
from node.protocol.events import Ready
from node.protocol.messages import Moved
from node.protocol.model.change import ChangeKind
from node.protocol.model.handover import Handover
from node.protocol.model.ids import NodeId, Position, TxnId
from tests.simulation.scenarios.conditions import Occasion

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node

POLL_S = 0.1


class Mover:
    """Performs a node's part in handovers, until the node crashes."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def hand_over(self, txn: TxnId, nodes: Iterable[NodeId], listed: int = 0) -> None:
        old = self._node.register.voters
        self._node.sim.refusals.exempt.add(txn)
        self._node.submit(
            txn, ChangeKind.HANDOVER, (), handover=Handover(old, old.successor(nodes, listed))
        )

    def check_readiness(self, effect: CheckReadiness) -> None:
        sim = self._node.sim
        for name in effect.voters.nodes:
            until = sim.now + effect.within_s
            self._node.after(
                sim.conditions.direct_delay(), self._poll, sim.nodes[name], effect.base, until
            )

    def _poll(self, peer: Node, base: Position, until: float) -> None:
        node = self._node
        sim = self._node.sim
        if self._answers(peer):
            if peer.disk.is_whole(base.version):
                node.after(sim.conditions.answer_delay(), node.feed, Ready(peer.name, base))
                return
            peer.catch_up(base.version, (node.name,), base)
        if sim.now < until:
            node.after(POLL_S, self._poll, peer, base, until)
        else:
            sim.occasions[Occasion.NOT_READY] += 1

    def _answers(self, peer: Node) -> bool:
        return peer is self._node or (
            self._node.reaches(peer) and peer.paused_until <= peer.sim.now
        )

    def leave(self) -> None:
        """Drops the node's copy of the repository, if allowed.
        Restarts the node to cancel its pending work."""
        node = self._node
        sim = self._node.sim
        register = self._node.register
        if (
            node.name in register.voters.nodes
            or not register.position.version
            or node.disk.tail
            or node.disk.failed
        ):
            return
        voters = (sim.nodes[name] for name in register.voters.nodes)
        version = register.position.version
        if not all(self._answers(voter) and voter.disk.is_whole(version) for voter in voters):
            return
        node.crash()
        node.disk.depart(Moved(register.position, register.voters), sim.voters)
        sim.log(node.name, "has dropped its copy")
        sim.invariants.left(node.name, register)
        node.start()
