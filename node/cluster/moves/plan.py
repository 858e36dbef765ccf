"""Chooses a repository's next handover by comparing its current and desired voters.
Each handover changes one voter (P9)."""

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from enum import IntEnum
from typing import NamedTuple

from node.protocol.model.ids import NodeId, RepoId


class Urgency(IntEnum):
    """The priority of a move. Moves with lower values run first."""

    REPAIR = 0
    DRAIN = 1
    BALANCE = 2


class Job(NamedTuple):
    """A repository to move, copy or drop.
    A parent sorts before its forks, because the forks link to the parent's packs."""

    urgency: Urgency
    rank: int
    family: RepoId
    is_fork: bool
    repository: RepoId
    optional: bool = False
    """Whether the move only improves the balance, and no copy is missing."""
    is_small: bool = False
    """Whether the job may be part of a batch."""
    stands_in_for: NodeId | None = None
    """The voter whose job this is in the first place, if that is another node."""


class NextVoters(NamedTuple):
    """The voters after the next handover."""

    nodes: frozenset[NodeId]
    urgency: Urgency


_URGENCIES = {"gone": Urgency.REPAIR, "removed": Urgency.REPAIR, "draining": Urgency.DRAIN}


def next_step(
    voters: Sequence[NodeId],
    wanted: Sequence[NodeId],
    live: AbstractSet[NodeId],
    states: Mapping[NodeId, str],
    least: int,
) -> NextVoters | None:
    """Returns the next handover, or ``None`` if none is needed or possible now.
    Never goes below ``least`` voters."""

    def urgency(node: NodeId) -> Urgency:
        return _URGENCIES.get(states.get(node, "removed"), Urgency.BALANCE)

    present = frozenset(voters)
    coming = [node for node in wanted if node not in present and node in live]
    leaving = sorted(
        present.difference(wanted), key=lambda node: (node in live, urgency(node), node)
    )
    if 2 * len(present & live) <= len(present):
        return None
    if coming and len(present) < len(wanted) and (not leaving or leaving[0] in live):
        count = 2 if len(present) == 1 and len(wanted) > 2 else 1
        return NextVoters(present.union(coming[:count]), Urgency.REPAIR)
    if not leaving:
        return None
    staying = present - {leaving[0]}
    if coming:
        return NextVoters(staying | {coming[0]}, urgency(leaving[0]))
    if len(staying) >= max(len(wanted), least) and (staying <= live or leaving[0] not in live):
        return NextVoters(staying, urgency(leaving[0]))
    return None
