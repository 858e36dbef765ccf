"""Linearizable reads (R5). A majority's answers determine which version this node must apply before
it serves a read.

The query is sent after the read request arrived, and is never shared with a later request. No node
may infer a decision from votes or from equal accepted records (C4). If a change may have been
decided, the read waits until it is committed or settled.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from node.protocol.messages import Moved, Status
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.incarnations import Incarnations, older


@dataclass(frozen=True, slots=True)
class Barrier:
    """The version (``applied``) that this node must apply before it serves a read. If ``doubtful``
    is set, the version may be uncommitted. Its outcome must then be decided after the prepare
    deadline (C3), and the outcome may be "no change"."""

    applied: int
    doubtful: bool

    def holds(self, asked: VoterSet, applied: VoterSet) -> bool:
        """Whether the read may be served. It may not if the undecided change turned out to be a
        handover. The new voters (``applied``) may already have acknowledged later changes, so the
        read must query them too (P4)."""
        return not self.doubtful or applied.number == asked.number


def moved(asked: VoterSet, answer: Status) -> Moved | None:
    """Returns the newer voter set reported in ``answer``, if any.
    The caller catches up and queries the new voters (P1)."""
    if answer.in_force and answer.in_force.number > asked.number:
        return Moved(answer.committed, answer.in_force)
    return None


def fresh(answers: Mapping[NodeId, Status], known: Incarnations) -> dict[NodeId, Status]:
    """Filters out answers from outdated incarnations (R4). ``known`` lists the newest incarnations
    known to this node, including those in the envelopes of these answers."""
    if not known:
        return dict(answers)
    dropped = older(((node, answer.incarnation) for node, answer in answers.items()), known)
    return {node: status for node, status in answers.items() if node not in dropped}


def barrier(answers: Collection[Status]) -> Barrier:
    """Compute a read's barrier from a majority's answers.
    This node's answer counts unless it is rejoining or set aside."""
    committed = max(answer.committed.version for answer in answers)
    # Older bases are settled (P5).
    on_it = (answer for answer in answers if answer.accepted_base.version == committed)
    top = max(on_it, key=lambda answer: answer.accepted_ballot, default=None)
    if top is not None and top.accepted_change:
        return Barrier(committed + 1, doubtful=True)
    return Barrier(committed, doubtful=False)
