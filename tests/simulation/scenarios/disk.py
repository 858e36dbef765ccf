"""The disk of a simulated node, which distinguishes durable data from writes that are not fsynced
yet.

A journal is SQLite in WAL mode with ``synchronous=FULL`` (docs/internals/design.md): a write goes
to the log first, and is durable when fsync returns. So a disk has a durable part (the attributes)
and a ``tail`` of writes that are not fsynced. If the process dies, the whole tail survives in the
kernel's cache. If the power fails, any prefix of the tail may be on the disk, and the next record
may be torn. SQLite detects a torn record by its checksum, and drops it and everything after it, so
a torn record counts as lost. Other nodes see only the durable part, because readers of a WAL see a
commit only after its fsync.

The refs on the disk are derived from the journal (V6). They are written after the journal and
without an fsync, so a restart replays them from the last version at which they were fsynced.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import Enum

from node.protocol.consensus.acceptor import AcceptorRecord
from node.protocol.consensus.set_aside import SetAside
from node.protocol.messages import HistoryEntry, Moved
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, NodeId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import JournalEpoch, MemberRecord, MemberState
from node.protocol.recovery.incarnations import FIRST, Incarnations, merged

SNAPSHOT = "snapshot"
"""The key in ``Disk.stage`` under which a snapshot's packs are staged."""


class Loss(Enum):
    """How a crash affects the writes that are not fsynced yet (the tail)."""

    NOTHING = "nothing"
    """No write is lost. Only the process died, so the kernel still flushes its cache."""
    SUFFIX = "suffix"
    """Some of the last writes are lost."""
    TORN = "torn"
    """Half of the first lost write is on the disk."""


@dataclass(slots=True)
class Pending:
    """A write that is in the log but not fsynced yet, and the journal state that results from
    it."""

    record: AcceptorRecord
    register: Register
    entry: HistoryEntry | None = None
    stage: tuple[str, tuple[PackRef, ...]] | None = None


def new_epoch(journal: str) -> JournalEpoch:
    """Returns the epoch of a new journal."""
    return JournalEpoch(FIRST, journal, 0, "", 0)


@dataclass(slots=True)
class Disk:
    """A node's disk, which consists of the durable data and the writes that are not fsynced yet
    (the tail)."""

    register: Register
    record: AcceptorRecord = field(default_factory=AcceptorRecord)
    history: list[HistoryEntry | None] = field(default_factory=list)
    """The committed changes. An entry is ``None`` if a snapshot has skipped that version (K10)."""
    stage: dict[str, set[Digest]] = field(default_factory=dict)
    """Maps each owner to its staged packs.
    An owner is a change's digest, a running request, or a snapshot."""
    loose: set[str] = field(default_factory=set)
    """The keys of ``stage`` whose packs are not fsynced yet."""
    objects: set[Digest] = field(default_factory=set)
    """The packs listed in the register.
    Unlike a real node, this disk removes a replaced pack as part of the commit."""
    files: set[LargeFile] = field(default_factory=set)
    """The large files that are fsynced."""
    applied: int = 0
    """The version of the refs on the disk."""
    marked: int = 0
    """The version up to which the refs on the disk are fsynced. Replay begins after it."""
    aside: SetAside | None = None
    failed: bool = False
    """After a failed fsync every later write is refused, until the next start."""
    tail: list[Pending] = field(default_factory=list)
    epoch: JournalEpoch = field(default_factory=lambda: new_epoch(""))
    """The identity of this journal and its write count (R4)."""
    member_record: MemberRecord = field(default_factory=lambda: MemberRecord(MemberState.MEMBER))
    enrolled: dict[NodeId, tuple[int, str]] = field(default_factory=dict)
    """Maps a rejoining peer to the incarnation that this node granted it, and to the ID of its
    rejoin attempt."""
    set_back: bool = False
    """True if a fault has rolled this disk back and no node has noticed yet.
    Simulated nodes must not read this field."""
    attempt: str = ""
    """The name of the last attempt to rejoin."""
    unrestored: bool = False
    """Whether the node has rejoined but not yet restored the repository (P6)."""
    departure: Moved | None = None
    """The record that remains after the node has dropped its copy of the repository (P7)."""

    @property
    def departed(self) -> int:
        return self.departure.voters.number if self.departure else 0

    def depart(self, moved: Moved, first_voters: VoterSet) -> None:
        earlier = self.departure or moved
        self.departure = max(moved, earlier, key=lambda each: each.committed.version)
        self.register = Register(self.register.repository, first_voters)
        self.record = AcceptorRecord()
        self.history = []
        self.stage = {}
        self.objects = set()
        self.files = set()
        self.applied = self.marked = 0

    def is_whole(self, version: int) -> bool:
        """Whether the disk has all history up to ``version``, and all packs listed in the register
        (P3, P13)."""
        return (
            len(self.history) >= version
            and all(self.history)
            and self.holds(each.pack for each in self.register.packs.values())
        )

    @property
    def incarnations(self) -> Incarnations:
        return merged(
            tuple((node, incarnation) for node, (incarnation, _) in self.enrolled.items())
        )

    @property
    def skipped(self) -> int:
        """The highest version that is missing from the history, or 0 if the history is complete."""
        return max(
            (version for version, entry in enumerate(self.history, 1) if entry is None), default=0
        )

    def copy(self) -> Disk:
        """Returns a copy of the durable data."""
        return replace(
            self,
            history=list(self.history),
            stage={owner: set(packs) for owner, packs in self.stage.items()},
            loose=set(),
            objects=set(self.objects),
            files=set(self.files),
            tail=[],
            enrolled=dict(self.enrolled),
            failed=False,
        )

    @property
    def latest(self) -> tuple[AcceptorRecord, Register]:
        """The state visible to the next transaction."""
        if self.tail:
            last = self.tail[-1]
            return last.record, last.register
        return self.record, self.register

    def fsync(self, upto: Pending) -> list[Pending]:
        """Makes the writes in the tail durable, up to and including ``upto``.
        Returns these writes."""
        count = next((n for n, pending in enumerate(self.tail, 1) if pending is upto), 0)
        return self._settle(count)

    def _settle(self, count: int) -> list[Pending]:
        settled = self.tail[:count]
        self.tail = self.tail[count:]
        for done in settled:
            self._apply(done)
        return settled

    def _apply(self, done: Pending) -> None:
        self.record = done.record
        self.register = done.register
        epoch = self.epoch
        self.epoch = JournalEpoch(
            epoch.incarnation,
            epoch.journal,
            epoch.boot,
            epoch.boot_id,
            epoch.writes + 1,
            epoch.writes_at_boot,
        )
        if done.stage is not None:
            self.keep(*done.stage)
        if done.entry is not None:
            self._add(done.entry)

    def learn(self, record: AcceptorRecord, register: Register, entry: HistoryEntry) -> None:
        """Durably stores a committed change or a snapshot fetched during a rejoin."""
        self.record = record
        self.register = register
        self._add(entry)

    def _add(self, entry: HistoryEntry) -> None:
        self.history += [None] * (entry.change.base.version - len(self.history))
        self.history.append(entry)
        self.objects = {
            each.pack.sha256 for each in self.register.packs.values() if self.holds((each.pack,))
        }
        self.stage.pop(entry.change.position.digest, None)

    def cut(self, kept: int) -> list[Pending]:
        """Simulates a crash. The first ``kept`` writes of the tail survive and are returned.
        The others are lost."""
        settled = self._settle(kept)
        self.tail = []
        return settled

    def lose_loose(self) -> int:
        """Simulates a power cut by dropping the staged packs and ref updates that were not
        fsynced."""
        lost = len(self.loose) + (self.applied > self.marked)
        for owner in self.loose:
            self.stage.pop(owner, None)
        self.loose.clear()
        self.applied = min(self.applied, self.marked)
        return lost

    def holds(self, packs: Iterable[PackRef]) -> bool:
        return all(
            pack.sha256 in self.objects or any(pack.sha256 in held for held in self.stage.values())
            for pack in packs
        )

    def keep(self, owner: str, packs: Iterable[PackRef]) -> None:
        wanted = {pack.sha256 for pack in packs}
        if wanted:
            self.stage.setdefault(owner, set()).update(wanted)
