"""Whether a node's journal counts in its cluster: it is new, a member's, or rejoining (R4).

A ``JournalEpoch`` says where a journal stands, so that a peer can compare it with what it has seen before. Disks are lost,
restored from old copies and cloned, and the journal itself cannot notice that. With every ping, nodes exchange their own epochs
and what they have seen of each other. ``behind`` compares them.

A new journal does not count until its cluster is founded (``founding.py``). If the cluster was founded without this journal,
the node has lost an earlier one, and rejoins (``rejoin.py``).

Not guaranteed: a rolled-back disk is noticed only if a reachable node remembers something newer from it.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import reduce

from node.protocol.ids import NodeId


@dataclass(frozen=True, slots=True)
class JournalEpoch:
    """Where a journal stands. Within one incarnation ``boot``, ``writes`` and ``writes_at_boot`` only grow."""

    incarnation: int
    journal: str
    """uuid, created with the journal."""
    boot: int
    """How often a process has opened it; counted durably before the node says anything."""
    boot_id: str
    """Random, chosen by the process that counted ``boot``: two processes on copies of one disk have the same count."""
    writes: int
    """Acceptor records written so far (promises, acceptances, commits), durable ones only."""
    writes_at_boot: int = 0
    """How many of them it held when ``boot`` was counted. If an earlier start had reported more, the disk was rolled back."""
    lost: bool = False
    """Set by peers, never by the node itself: two of its starts contradict each other (``merge_epochs``), so nothing from this
    incarnation counts any more."""

    def behind(self, seen: "JournalEpoch") -> str:
        """Why this epoch is older than ``seen``, an epoch of the same node that was seen before; empty if it is not."""
        if seen.incarnation != self.incarnation:
            newer = seen.incarnation > self.incarnation
            return f"incarnation {seen.incarnation} of it is known, this one is {self.incarnation}" if newer else ""
        if seen.journal != self.journal:
            return f"incarnation {seen.incarnation} was journal {seen.journal}, not {self.journal}"
        if seen.lost or self.lacks(seen):
            return (
                f"{seen.writes} writes of its journal were seen before its start {self.boot}, which found {self.writes_at_boot}"
            )
        if seen.writes > self.writes:
            return f"{seen.writes} writes of its journal were seen, it holds {self.writes}"
        if seen.boot > self.boot:
            return f"start {seen.boot} of its journal was seen, this is start {self.boot}"
        if seen.boot == self.boot and seen.boot_id != self.boot_id:
            return f"another process counted start {seen.boot} of the same journal"
        return ""

    def lacks(self, earlier: "JournalEpoch") -> bool:
        """Whether this start found less in the journal than an earlier start had reported: the disk was rolled back."""
        same = (earlier.incarnation, earlier.journal) == (self.incarnation, self.journal)
        return same and earlier.boot < self.boot and earlier.writes > self.writes_at_boot

    def answers_behind(self, seen: "JournalEpoch") -> str:
        """``behind`` for an answer: within one start, a delayed answer shows fewer writes and is still valid."""
        same = (seen.incarnation, seen.journal, seen.boot, seen.boot_id) == (
            self.incarnation,
            self.journal,
            self.boot,
            self.boot_id,
        )
        return "" if same and not seen.lost else self.behind(seen)

    def later(self, other: "JournalEpoch | None") -> "JournalEpoch":
        """The newer of two epochs of one node."""
        if other is None or (other.incarnation, other.boot, other.writes) <= (self.incarnation, self.boot, self.writes):
            return self
        return other


def merge_epochs(known: JournalEpoch | None, heard: JournalEpoch) -> tuple[bool, JournalEpoch]:
    """Whether answers from the epoch ``heard`` count, and what to remember of that node from now on.

    A late message of an earlier start does not count, but may prove that the disk was rolled back before the later start. That
    stays proven, whatever the node writes, until it has a newer incarnation.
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
    """Combine what several nodes have seen of one node: the newest epoch. Oldest first, so that no contradiction goes
    unnoticed.

    Two processes that counted the same start are a contradiction too: both were seen, and no node can tell which one is later.
    """
    return reduce(_both, sorted(epochs, key=lambda epoch: (epoch.incarnation, epoch.boot, epoch.writes)))


def _both(known: JournalEpoch, heard: JournalEpoch) -> JournalEpoch:
    _, newest = merge_epochs(known, heard)
    twice = (known.incarnation, known.journal, known.boot) == (heard.incarnation, heard.journal, heard.boot)
    if twice and known.boot_id != heard.boot_id:
        return replace(newest, writes=max(known.writes, heard.writes), lost=True)
    return newest


def outdated(answered: Mapping[NodeId, JournalEpoch], seen: Iterable[tuple[NodeId, JournalEpoch]]) -> frozenset[NodeId]:
    """The nodes that answered from an older epoch than others have ``seen`` of them."""
    known = {node: [epoch] for node, epoch in answered.items()}
    for node, epoch in seen:
        if node in known:
            known[node].append(epoch)
    return frozenset(node for node, epoch in answered.items() if not merge_epochs(together(*known[node]), epoch)[0])


class MemberState(Enum):
    """Whether a journal counts."""

    NEW = "new"
    """Just created, and empty. It does not belong to a member before the cluster is founded."""
    MEMBER = "member"
    """Promises, votes and answers."""
    REJOINING = "rejoining"
    """It lost what the node had said, or may have. Until that is learned again, the node answers nothing for any repository."""


@dataclass(frozen=True, slots=True)
class MemberRecord:
    """What a journal is in its cluster. Durable, one per journal."""

    state: MemberState
    founders: tuple[str, ...] = ()
    """The journals that identify its cluster (``founding.py``). The list only grows."""
    reason: str = ""
    """Why it rejoins."""
    since_ms: int = 0
    """Since when, by this node's clock."""
    tried: int = 0
    """The highest incarnation it ever tried to take."""
