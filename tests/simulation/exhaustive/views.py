"""Checks the invariants that span nodes, using a view of each node: the changes on its disk, and
its answer to a reader.

Reads are checked without modelling readers. In every state, the query of R5 is sent to every
majority of the running nodes. The resulting read barrier must be at least the highest version ever
decided. A client may have seen that version, even on a node that has since lost it (J1). Answers
given at different times need no separate check, because a voter's accepted version only grows, and
a read has to see only the changes that were acknowledged before its query was sent.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations

from node.protocol.messages import Status
from node.protocol.model.ids import Digest, NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.reads import barrier as reads
from node.protocol.recovery.incarnations import Incarnations, merged
from tests.simulation.exhaustive.history_variables import HistoryVariables
from tests.simulation.exhaustive.local import Local
from tests.simulation.scenarios.invariants import Broken


@dataclass(frozen=True, slots=True)
class View:
    """One node, as the invariants see it."""

    held: frozenset[Digest]
    """The changes on the node's disk: all committed changes, plus the last accepted one.
    Unfinished writes do not count."""
    committed: int
    rejoining: bool
    """A rejoining node counts as failed.
    As long as only a minority has failed, other nodes still store the data it lost."""
    status: Status | None
    """The node's answer to a reader's query (R5), or ``None`` while the node is down."""
    known: Incarnations
    """The incarnations that the node reports when it answers a reader."""
    departed_at: int
    """The version at which the node delegated the repository over to other voters (P7)."""


def view_of(local: Local) -> View:
    record = local.record
    held = {entry.change.position.digest for entry in local.history[: record.committed.version]}
    if record.accepted is not None and record.accepted.change is not None:
        held.add(record.accepted.change.position.digest)
    version = local.register.position.version
    status = None if local.voter is None or local.voter.aside else local.voter.status(version)
    departed_at = local.departure.committed.version if local.departure else 0
    return View(frozenset(held), version, local.rejoining, status, local.incarnations, departed_at)


def check(views: Sequence[View], history_vars: HistoryVariables) -> None:
    """Raises ``Broken`` if a decided or acknowledged change is not on a quorum of disks, or if a
    read could miss one.

    The last change needs a quorum of the voters that decided it. Earlier changes need a quorum of
    the current voters (P3).
    """
    of = {NodeId(f"node-{n}"): view for n, view in enumerate(views, 1)}
    least = max(
        history_vars.seen,
        *(view.committed for view in views),
        *(version for version, _ in history_vars.decided),
    )
    for version, digest in history_vars.decided:
        voters = [
            of[node]
            for node in history_vars.in_force(version - 1 if version == least else least).nodes
        ]
        holders = sum(
            digest in view.held or view.rejoining or view.departed_at >= version for view in voters
        )
        if holders <= len(voters) // 2:  # computed here, independently of the tested code
            raise Broken(
                f"version {version} was decided, and is on {holders} of {len(voters)} disks"
            )
    for _, options in history_vars.sets:
        _check_reads(of, options, history_vars, least)


def _check_reads(
    of: dict[NodeId, View], options: VoterSet, history_vars: HistoryVariables, least: int
) -> None:
    majority = len(options.nodes) // 2 + 1
    statuses = ((node, of[node].status) for node in options.nodes)
    answers = [
        (node, status)
        for node, status in statuses
        if status and status.voters == options.digest and not status.set_aside
    ]
    for some in combinations(answers, majority):
        counted = reads.fresh(dict(some), merged(*(of[node].known for node, _ in some)))
        if len(counted) < majority:
            continue  # an answer from an outdated incarnation does not count (R4)
        wall = reads.barrier(counted.values())
        if wall.applied < least and wall.holds(options, history_vars.in_force(wall.applied)):
            raise Broken(
                f"a read would be served at version {wall.applied}, "
                f"and version {least} is known already"
            )
