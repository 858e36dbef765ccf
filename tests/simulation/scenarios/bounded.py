"""Serves bounded reads for a test node, like ``Reader.bounded`` in
``node/cluster/replica/reads.py``."""

from typing import TYPE_CHECKING

from node.protocol.reads.staleness import Confirmation, Instant
from tests.simulation.scenarios.conditions import Occasion

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node


class BoundedReader:
    """Serves bounded reads on one node. A crash of the node ends this reader."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.confirmation = Confirmation()
        self.stood_still_s = 0.0
        """The time missed by the boot clock while the machine was suspended."""

    def instant(self) -> Instant:
        node = self._node
        return Instant(node.clock() - self.stood_still_s, node.sim.now + node.wall_skew_s)

    def read(self, max_age_s: float, timeout_s: float) -> None:
        node = self._node
        asked_at = self.instant()
        age_s = self.confirmation.within(max_age_s, asked_at)
        if age_s is None or node.disk.aside:
            node.read(timeout_s, lambda _: self.confirmation.renew(asked_at))
        else:
            node.sim.occasions[Occasion.BOUNDED] += 1
            node.sim.invariants.served_within(node.name, node.applied.position, age_s, max_age_s)
