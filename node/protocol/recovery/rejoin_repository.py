"""Decides when a node has recovered enough of a repository to serve it again after a journal loss
(P14).

The node restores from a majority of the current voters, not counting itself. Each of these voters
must have an intact record (P6), and must store the node's new incarnation before answering. While a
handover is undecided, the node waits, as a read does (P4). Any later voter set is therefore decided
after the journal was lost, so a single restore is enough.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from node.protocol.messages import AcceptorPage, HeldRecord
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NO_BALLOT, ORIGIN, NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.rejoin import Restore, combined, rolled_back_sources, superseded_sources


@dataclass(frozen=True, slots=True)
class Wait:
    """The answers so far are not sufficient, so the caller must ask again later."""

    reason: str


def decide(
    me: NodeId,
    repository: RepoId,
    first_voters: VoterSet,
    pages: Mapping[NodeId, AcceptorPage],
    *,
    accept_loss: bool = False,
) -> Restore | Wait:
    """Decide from the other nodes' answers what to restore. A node that is no longer a voter needs
    no copy, but must never vote in its former voter sets again (P7). If the operator has set
    ``accept_loss``, no majority is required."""
    pages = {
        node: page
        for node, page in pages.items()
        if page.granted and repository not in (page.unrestored or ())
    }
    held = {
        node: record
        for node, page in pages.items()
        for record in page.records
        if record.repository == repository
    }

    if held:
        found = combined(repository, held)
    else:
        found = Restore(repository, first_voters, NO_BALLOT, None, ORIGIN, ())
    voters = found.voters if found.committed.version else first_voters
    voters_first = sorted(found.holders, key=lambda node: node not in voters.nodes)
    found = replace(found, voters=voters, holders=tuple(voters_first))

    missing = _missing(me, voters, pages)
    if missing:
        return found if accept_loss else Wait(missing)
    if _overtaken(found):
        return found if accept_loss else Wait("no answer from a node with its latest history")
    if _handover_in_doubt(found):
        return Wait("a handover is in doubt")
    if me in voters.nodes or accept_loss:
        return found
    if not _taken_over(voters, _sources(me, voters, pages), held):
        return Wait("a majority of its new voters is behind")
    return found


def _sources(me: NodeId, voters: VoterSet, pages: Mapping[NodeId, AcceptorPage]) -> set[NodeId]:
    """The other voters whose answers count."""
    answers = {node: pages[node] for node in voters.others(me) if node in pages}
    return answers.keys() - superseded_sources(answers) - rolled_back_sources(answers)


def _missing(me: NodeId, voters: VoterSet, pages: Mapping[NodeId, AcceptorPage]) -> str:
    """Return why the sources are not a majority, or "" if they are."""
    sources = _sources(me, voters, pages)
    if len(sources) >= voters.majority:
        return ""
    absent = ", ".join(node for node in voters.others(me) if node not in sources)
    return f"no usable answer from {absent}" if absent else "its other voters are not a majority"


def _overtaken(found: Restore) -> bool:
    """Whether a source knows of a voter set (P11) or a version beyond the available history."""
    if found.accepted is not None and found.accepted.base.version > found.committed.version:
        return True
    return found.promised.set_number > found.voters.number


def _taken_over(voters: VoterSet, sources: set[NodeId], held: Mapping[NodeId, HeldRecord]) -> bool:
    """Whether a majority of ``voters`` has committed the handover to this voter set (P8). A
    set-aside replica counts too, because it may never return to service."""
    having = sum(held[node].voters.number >= voters.number for node in sources if node in held)
    return not voters.number or having >= voters.majority


def _handover_in_doubt(found: Restore) -> bool:
    change = found.accepted.change if found.accepted else None
    if change is None:
        return False
    return change.kind is ChangeKind.HANDOVER and change.base == found.committed
