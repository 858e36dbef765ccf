"""What the laws about several nodes need from each node's part: the changes on its disk, and its answer to a reader.

Reads are checked without modelling readers. In every state, every majority of the running nodes is asked R5's question. The
barrier must not be below any version that a client may know: any version that was ever decided (J1: a reader may have got it
from a node that has forgotten it since). Answers from different moments are as good: what a voter has accepted only
grows, and a read must see what was said before the question was sent.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations

from node.protocol import barrier as reads
from node.protocol.ids import Digest, NodeId
from node.protocol.incarnations import Incarnations, merged
from node.protocol.messages import Status
from tests.scenarios.laws import Broken
from tests.scenarios.values import REPOSITORY
from tests.simulation.exhaustive.ghost import Ghost
from tests.simulation.exhaustive.local import Local


@dataclass(frozen=True, slots=True)
class View:
    """One node, as the laws see it."""

    held: frozenset[Digest]
    """Changes that its disk has accepted last, or committed. Running writes do not count."""
    committed: int
    rejoining: bool
    """It counts to the failed minority: its former content is on other nodes, or there were too many failures."""
    status: Status | None
    """Its answer to R5's question; none while it is down."""
    known: Incarnations
    """What the envelope of that answer says."""


def view_of(local: Local) -> View:
    record = local.record
    held = {entry.change.position.digest for entry in local.history[: record.committed.version]}
    if record.accepted is not None and record.accepted.change is not None:
        held.add(record.accepted.change.position.digest)
    return View(frozenset(held), local.register.position.version, local.rejoining, _status(local), local.incarnations)


def _status(local: Local) -> Status | None:
    if local.voter is None or local.voter.aside:
        return None
    record, accepted = local.voter.record, local.voter.record.accepted
    return Status(
        REPOSITORY,
        local.register.voters.digest,
        local.incarnation,
        record.committed,
        record.accepted_ballot,
        accepted.base if accepted else record.committed,
        accepted is not None and accepted.change is not None,
        local.register.position.version,
    )


def check(views: Sequence[View], ghost: Ghost) -> None:
    """Raises ``Broken`` if a decided (so every acknowledged) change is not on a quorum of disks, or a read could miss one."""
    majority = len(views) // 2 + 1  # computed here, independently of the tested code
    for version, digest in ghost.decided:
        holders = sum(digest in view.held or view.rejoining for view in views)
        if holders < majority:
            raise Broken(f"version {version} was decided, and is on {holders} of {len(views)} disks")
    least = max(ghost.seen, *(view.committed for view in views), *(version for version, _ in ghost.decided))
    answers = [(NodeId(f"node-{n}"), view.status, view.known) for n, view in enumerate(views, 1) if view.status is not None]
    for some in combinations(answers, majority):
        known = merged(*(known for _, _, known in some))
        counted = reads.fresh({node: status for node, status, _ in some}, known)
        if len(counted) < majority:
            continue  # R4: they do not count together
        wall = reads.barrier(counted.values())
        if wall.applied < least:
            raise Broken(f"a read would be served at version {wall.applied}, and version {least} is known already")
