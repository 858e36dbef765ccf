"""Defines journal epochs, which reveal lost writes, and the membership states of a journal: new,
member and rejoining (R4).

A ``JournalEpoch`` describes a journal's progress. A node cannot tell by itself that its disk was
lost, restored from an old copy or cloned, but a peer can tell by comparing epochs
(``JournalEpoch.behind``). Every ping therefore carries the sender's own epoch, and the last epoch
that the sender saw from the receiver.

A new journal does not count until its cluster is founded (``founding.py``). If the cluster was
founded without this journal, the node must have lost an earlier journal, so it rejoins
(``rejoin.py``).

A rolled-back disk is detected only if a reachable node remembers a newer epoch from that disk.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import reduce

from node.protocol.model.ids import NodeId


@dataclass(frozen=True, slots=True)
class JournalEpoch:
    """A journal's identity and progress.
    Within one incarnation, ``boot``, ``writes`` and ``writes_at_boot`` only grow."""

    incarnation: int
    journal: str
    """The journal's UUID, generated when it is created."""
    boot: int
    """How many times a process has opened the journal.
    It is persisted before the node sends anything."""
    boot_id: str
    """A random ID for this start.
    It distinguishes two processes on copies of one disk, which have the same ``boot``."""
    writes: int
    """The number of durable writes to acceptor records (promises, acceptances and commits)."""
    writes_at_boot: int = 0
    """The value of ``writes`` when this process started.
    If an earlier process reported more, the disk was rolled back."""
    lost: bool = False
    """Whether two processes of the node reported contradictory epochs (``merge_epochs``). If so,
    all further replies from this incarnation are ignored. Only peers set this flag, never the node
    itself."""

    def behind(self, seen: JournalEpoch) -> str:
        """Return why this epoch is older than ``seen``, which the same node reported earlier.
        Return "" if it is not older."""
        if seen.incarnation < self.incarnation:
            return ""
        if seen.incarnation > self.incarnation:
            return f"incarnation {seen.incarnation} of it is known, this one is {self.incarnation}"
        if seen.journal != self.journal:
            return f"incarnation {seen.incarnation} was journal {seen.journal}, not {self.journal}"
        if seen.lost or self.lacks(seen):
            return (
                f"{seen.writes} writes of its journal were seen before its start {self.boot}, "
                f"which found {self.writes_at_boot}"
            )
        if seen.writes > self.writes:
            return f"{seen.writes} writes of its journal were seen, it holds {self.writes}"
        if seen.boot > self.boot:
            return f"start {seen.boot} of its journal was seen, this is start {self.boot}"
        if seen.boot == self.boot and seen.boot_id != self.boot_id:
            return f"another process counted start {seen.boot} of the same journal"
        return ""

    def lacks(self, earlier: JournalEpoch) -> bool:
        """Whether this process started with fewer writes than an earlier process reported.
        That proves a disk rollback."""
        same = (earlier.incarnation, earlier.journal) == (self.incarnation, self.journal)
        return same and earlier.boot < self.boot and earlier.writes > self.writes_at_boot

    def answers_behind(self, seen: JournalEpoch) -> str:
        """Like ``behind``, but for the epoch in a reply.
        Replies can be delayed, so the same process may show fewer writes."""
        same_journal = seen.incarnation == self.incarnation and seen.journal == self.journal
        same_process = same_journal and seen.boot == self.boot and seen.boot_id == self.boot_id
        return "" if same_process and not seen.lost else self.behind(seen)

    def later(self, other: JournalEpoch | None) -> JournalEpoch:
        """The newer of two epochs of one node."""
        if other is None:
            return self
        ours = (self.incarnation, self.boot, self.writes)
        theirs = (other.incarnation, other.boot, other.writes)
        return other if theirs > ours else self


def merge_epochs(known: JournalEpoch | None, heard: JournalEpoch) -> tuple[bool, JournalEpoch]:
    """Return a pair: whether a reply with the epoch ``heard`` is acceptable, and the epoch to
    remember for its sender.

    A late message from the sender's previous process is not accepted. It can still prove that the
    sender's disk was rolled back before the restart. In that case, the sender stays marked as
    ``lost`` until it has a newer incarnation.
    """
    if known is None:
        return True, heard
    if known.lacks(heard) or heard.lacks(known):
        later = heard.later(known)
        return False, replace(later, writes=max(known.writes, heard.writes), lost=True)
    if heard.answers_behind(known):
        return False, known
    return True, heard.later(known)


def together(*epochs: JournalEpoch) -> JournalEpoch:
    """Merge the epochs that several peers report for one node. Merging the oldest first reveals
    every contradiction.

    Two different processes with the same ``boot`` count are a contradiction too, because their
    order cannot be determined.
    """
    oldest_first = sorted(epochs, key=lambda epoch: (epoch.incarnation, epoch.boot, epoch.writes))
    return reduce(_both, oldest_first)


def _both(known: JournalEpoch, heard: JournalEpoch) -> JournalEpoch:
    _, newest = merge_epochs(known, heard)
    same_journal = known.incarnation == heard.incarnation and known.journal == heard.journal
    if same_journal and known.boot == heard.boot and known.boot_id != heard.boot_id:
        return replace(newest, writes=max(known.writes, heard.writes), lost=True)
    return newest


def outdated(
    answered: Mapping[NodeId, JournalEpoch], seen: Iterable[tuple[NodeId, JournalEpoch]]
) -> frozenset[NodeId]:
    """Return the nodes that answered with an older epoch than ``seen`` records for them."""
    known = {node: [epoch] for node, epoch in answered.items()}
    for node, epoch in seen:
        if node in known:
            known[node].append(epoch)

    behind = []
    for node, epoch in answered.items():
        acceptable, _ = merge_epochs(together(*known[node]), epoch)
        if not acceptable:
            behind.append(node)
    return frozenset(behind)


class MemberState(Enum):
    """A journal's membership state, which determines whether it may take part in the protocol."""

    NEW = "new"
    """The journal is newly created and empty.
    It becomes a member's journal only when the cluster is founded."""
    MEMBER = "member"
    """The node promises, votes and answers queries."""
    REJOINING = "rejoining"
    """The journal may have lost promises and votes.
    Until they are restored, the node answers no request for any repository."""


@dataclass(frozen=True, slots=True)
class MemberRecord:
    """The durable record of a journal's cluster membership. Each journal has one."""

    state: MemberState
    founders: tuple[str, ...] = ()
    """The journals that identify this journal's cluster (``founding.py``). The list only grows."""
    reason: str = ""
    """Why the node is rejoining."""
    since_ms: int = 0
    """When the node entered this state, by its own clock."""
    tried: int = 0
    """The highest incarnation that the node has ever requested."""
