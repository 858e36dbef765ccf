"""Restores the repository on a test node that has rejoined. The repository has no state machine
until it is restored (P6, P14).

The decision logic is the real one (``node/protocol/recovery/rejoin_repository.py``). Peers answer
at different times, and any answer may be lost.
"""

from typing import TYPE_CHECKING

from node.protocol.messages import AcceptorPage, AcceptorRecords, Moved
from node.protocol.model.ids import NodeId
from node.protocol.recovery import rejoin_repository
from node.protocol.recovery.rejoin import Restore
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.values import REPOSITORY

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node

ROUND_S = 0.5


class Restorer:
    """Queries a node's peers until the repository is restored. Stops early if the node crashes."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def query(self) -> None:
        node = self._node
        sim = self._node.sim
        if not node.disk.unrestored:
            return
        pages: dict[NodeId, AcceptorPage] = {}
        for peer in sim.nodes.values():
            if peer is not node:
                node.after(
                    sim.conditions.direct_delay() + sim.conditions.answer_delay(),
                    self._on_query,
                    peer,
                    pages,
                )
        node.after(ROUND_S, self.query)

    def _on_query(self, peer: Node, pages: dict[NodeId, AcceptorPage]) -> None:
        node = self._node
        if node.disk.unrestored and peer.member and node.membership.in_reach(peer):
            question = AcceptorRecords(node.incarnation, "", repositories=(REPOSITORY,))
            page = peer.membership.page(node.name, question)
            node.after(node.sim.conditions.answer_delay(), self._answered, peer, page, pages)

    def _answered(self, peer: Node, page: AcceptorPage, pages: dict[NodeId, AcceptorPage]) -> None:
        node = self._node
        sim = self._node.sim
        if not (node.disk.unrestored and page.granted and node.membership.believes(peer, page)):
            return
        pages[peer.name] = page
        node.membership.keep(page.incarnations)
        wanted = rejoin_repository.decide(node.name, REPOSITORY, sim.voters, pages)
        if not isinstance(wanted, Restore):
            sim.log(node.name, f"cannot restore yet: {wanted.reason}")
            sim.occasions[Occasion.RESTORE_WAITS] += "handover" in wanted.reason
            return
        if node.name not in wanted.voters.nodes:
            sim.invariants.restored_without_copy(node.name, wanted.voters)
            node.disk.depart(Moved(wanted.committed, wanted.voters), sim.voters)
        elif node.membership.restore(wanted):
            return
        node.disk.unrestored = False
        sim.occasions[Occasion.RESTORED] += wanted.voters.number > 0
        sim.log(node.name, f"restored under set {wanted.voters.number}")
        node.begin()
