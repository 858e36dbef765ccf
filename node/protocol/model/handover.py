"""Handovers: which voter sets may follow each other (P9), when a handover may be proposed (P3), and
who may vote (P7, P15).

A handover is the last change that the old voters decide. Each set runs the protocol with fixed
voters, and only history passes from one set to the next (Malkhi, Lamport and Zhou, "Stoppable
Paxos", 2008).
"""

from dataclasses import dataclass

from node.protocol.model.ids import NodeId, Position, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason


@dataclass(frozen=True, slots=True)
class Handover:
    """The ``old`` voters decide this change, and the ``new`` voters decide all later ones."""

    old: VoterSet
    new: VoterSet

    def objection(self, in_force: VoterSet) -> str | None:
        """Return why the current voters, ``in_force``, cannot decide this handover, or ``None`` if
        they can."""
        if self.old != in_force or self.new.number != in_force.number + 1:
            return "the voters have changed meanwhile"
        if self.new.nodes_version < in_force.nodes_version:
            own = self.new.nodes_version
            present = in_force.nodes_version
            return (
                f"it was computed from version {own} of the node list, "
                f"the present voters from {present}"
            )
        old = set(self.old.nodes)
        new = set(self.new.nodes)
        added_max = 2 if len(old) == 1 and old < new else 1
        if len(new - old) > added_max or len(old - new) > 1:
            return "a handover adds, removes or replaces one voter"
        return None


@dataclass(slots=True)
class Readiness:
    """Tracks which of the new voters have caught up, and are thus ready for the next handover
    (P3)."""

    txn: TxnId
    base: Position
    voters: VoterSet
    deadline_at: float
    ready: frozenset[NodeId] = frozenset()

    def confirm(self, node: NodeId, base: Position) -> None:
        if base == self.base and node in self.voters.nodes:
            self.ready |= {node}

    @property
    def reached(self) -> bool:
        return len(self.ready) >= self.voters.majority


def abstention(me: NodeId, voters: VoterSet, departed: int) -> Reason | None:
    """Return why this node must not promise, vote, claim or count toward reads, or ``None``. It
    still learns history. A node that dropped or lost its record has forgotten its promises, so it
    must not vote in any voter set numbered below ``departed`` (P7). Set number ``departed`` does
    not include this node."""
    if me not in voters.nodes:
        return Reason.NO_VOTER
    return Reason.SUPERSEDED if voters.number < departed else None
