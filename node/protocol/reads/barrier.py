"""Linearizable reads (R5): which version this node must have applied before it serves a read, by a majority's answers.

The question is sent after the read's request arrived and is never shared with a later request. No node may infer a decision
from votes or equal accepted records (C4): the read waits for a change that may be decided, or has it settled.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from node.protocol.messages import Moved, Status
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.incarnations import Incarnations, older


@dataclass(frozen=True, slots=True)
class Barrier:
    """Serve the read once version ``applied`` is applied. ``doubtful``: that version may not be committed. After the prepare
    deadline it must be settled (C3), and may turn out not to exist."""

    applied: int
    doubtful: bool

    def holds(self, asked: VoterSet, applied: VoterSet) -> bool:
        """Whether the read may be served from a value with the voters ``applied``. If the change in doubt was a handover, the
        new voters may have acknowledged more, so the read must query them (P4)."""
        return not self.doubtful or applied.number == asked.number


def moved(asked: VoterSet, answer: Status) -> Moved | None:
    """Returns the later voter set that an answer names, if any. The querying node catches up and queries that set (P1)."""
    return Moved(answer.committed, answer.in_force) if answer.in_force and answer.in_force.number > asked.number else None


def fresh(answers: Mapping[NodeId, Status], known: Incarnations) -> dict[NodeId, Status]:
    """Returns the answers that are not from an outdated incarnation (R4). ``known`` are the newest incarnations that this node
    has granted or learned of, including from the envelopes of these answers."""
    if not known:
        return dict(answers)
    dropped = older(((node, answer.incarnation) for node, answer in answers.items()), known)
    return {node: status for node, status in answers.items() if node not in dropped}


def barrier(answers: Collection[Status]) -> Barrier:
    """``answers`` come from a majority of the voters, including this node unless it is rejoining or set aside."""
    committed = max(answer.committed.version for answer in answers)
    on_it = (answer for answer in answers if answer.accepted_base.version == committed)  # older ones are settled (P5)
    top = max(on_it, key=lambda answer: answer.accepted_ballot, default=None)
    if top is not None and top.accepted_change:
        return Barrier(committed + 1, doubtful=True)
    return Barrier(committed, doubtful=False)
