"""The journal stores what this node has promised, accepted and committed.
A write is durable when its call returns."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from node.common.ports.anti_entropy import Followed, Tree
from node.common.ports.epochs import Epochs
from node.common.ports.errors import JournalDamaged
from node.common.ports.integrity import JournalIntegrity
from node.common.ports.list_index import IncomingList
from node.protocol.consensus.acceptor import AcceptorRecord, Op, WriteVerdict
from node.protocol.consensus.outcome import OutcomeKind, VoterReport
from node.protocol.consensus.set_aside import SetAside
from node.protocol.levels import FINAL, Levels, Recorded
from node.protocol.messages import HistoryEntry, InlinePack, Moved
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId, Position, RefName, RepoId, TxnId
from node.protocol.model.lfs import Lock
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.queries import LockQuery
from node.protocol.unset import UNSET, Unset


@dataclass
class LevelState:
    """This node's levels, shared by its journal and its codec.
    ``prepared`` and ``active`` show durable values only."""

    current: Levels = FINAL


class LevelStore(Protocol):
    """The part of a journal that records the level."""

    @property
    def current(self) -> Levels: ...

    @property
    def recorded(self) -> Recorded: ...

    async def raise_to(self, levels: Levels) -> None:
        """Merge ``levels`` into ``current``, durably and atomically. Raises ``StorageError``."""
        ...


class DatedPage(NamedTuple):
    """Ranges of versions that contain some transactions. They may contain others too."""

    spans: Sequence[tuple[RepoId, range]]
    next: str | None
    """The ID after which the next page begins, or ``None`` if this is the last page."""


class KeySearch(NamedTuple):
    """The result of searching a repository's written history for an idempotency key."""

    found: bool
    version: int
    """The version up to which history was searched."""
    has_gap: bool
    """Whether the search could not cover some versions, because they were skipped (K10)."""


class Changed(NamedTuple):
    """When a repository last changed.
    ``sequence`` is that change's sequence number in this journal."""

    sequence: int
    repository: RepoId
    name: str
    at_ms: int


class Committed(NamedTuple):
    """One row of history, without the content of the change.
    ``name`` is the repository's current name."""

    repository: RepoId
    name: str
    version: int
    at_ms: int


class UnverifiedRow(NamedTuple):
    """A repository's journal row. Its checksum is not verified, so use it only for planning.
    Version 0 means "no copy"."""

    repository: RepoId
    position: Position
    voters: VoterSet | None
    """The repository's voters, or ``None`` if the row is damaged or contains only a promise."""
    exists: bool


class FeedCursor(NamedTuple):
    """A place in one node's feed, which a reader may store. No feed knows the default."""

    timeline: str = ""
    horizon: int = 0
    """The journal's newest sequence number when the cursor was issued. A journal that has lost
    any of these changes cannot continue the cursor, even if the reader had not reached them."""
    sequence: int = 0
    """How far the reader has got. A reader may lower it, to read again."""


class FeedPage(NamedTuple):
    rows: Sequence[UnverifiedRow]
    """The changed repositories as they are now, each at most once."""
    cursor: FeedCursor
    is_reset: bool
    """Whether the feed cannot tell what has changed since the given cursor. This page then begins
    a list of all repositories, and one that is not listed up to the last page has left the node."""

    @property
    def is_last(self) -> bool:
        return self.cursor.sequence == self.cursor.horizon


class Feed(Protocol):
    """The repositories whose position on this node has changed, or whose copy has left.

    A reader that applies the pages up to the last one knows the position of every repository in
    the journal, whatever has happened to the node. A reader that uses newer data than a row names
    reads once more before it stores its cursor, so that a rollback of that data resets it.
    """

    @property
    def head(self) -> FeedCursor:
        """The cursor of a reader that has seen everything."""
        ...

    async def read(self, cursor: FeedCursor, limit: int, *, flush: bool = True) -> FeedPage:
        """Without ``flush``, reading causes no write, and queued commits follow later (J1)."""
        ...

    async def wait(self, cursor: FeedCursor) -> None:
        """Returns once there is something to read. A queued commit counts once it is written."""
        ...


@dataclass(frozen=True, slots=True)
class JournalOwner:
    """The owner of this journal. A node id is bound to one journal (uuid) and one key."""

    node: NodeId
    cluster: str
    journal: str
    """A UUID that is created with the journal."""
    incarnation: int
    """A counter that increases when a node rejoins after losing its journal (R4)."""


@dataclass(frozen=True, slots=True)
class Loaded:
    """The state that the journal stores for one repository."""

    record: AcceptorRecord
    register: Register
    aside: SetAside | None = None
    """The reason why this replica is set aside, if it is.
    Such a replica casts no votes and serves no reads."""
    synced: int = 0
    """Version up to which the repository is known to be on stable storage."""
    departure: Moved | None = None
    """The repository's new location, if this node deleted its copy (P7).
    The register then has version 0 and the new voters."""
    skipped: range = range(0)
    """The versions that snapshots have skipped (K10)."""


@dataclass(frozen=True, slots=True)
class TransactionRecord:
    """This node's record of one transaction, for ``GET /transactions/{id}`` and ``tx show``.
    Times are in milliseconds."""

    txn: TxnId
    repository: RepoId
    kind: str
    """The value of a ``ChangeKind``."""
    node: NodeId
    """The node that received the request."""
    actor: str
    submitted_at_ms: int
    outcome: OutcomeKind | None = None
    """The outcome, or ``None`` while the transaction runs."""
    reason: str = ""
    position: Position | None = None
    ballot: str = ""
    quorum: int = 0
    votes: tuple[VoterReport, ...] = ()
    rejections: tuple[tuple[RefName, str], ...] = ()
    phases_ms: Mapping[str, float] = field(default_factory=dict)
    """How long each phase took. The phases are named in ``replica/transactions/times.py``."""
    retry_of: TxnId | None = None
    """If this transaction is a retry, the ID of the aborted original."""
    settled_at_ms: int | None = None
    settled_by: str = ""
    """Which node settled the transaction and how, if the transaction was in doubt."""
    reason_code: str | Unset = UNSET
    ref_codes: tuple[tuple[RefName, str], ...] | Unset = UNSET
    """As in ``Outcome``. A stored record may lack both fields."""


class Journal(Protocol):
    """The source of truth. It has one writer, and concurrent writes share one transaction and one
    fsync (group commit).

    Every method may raise ``StorageError``; after a failed fsync all later writes are refused.
    """

    @property
    def identity(self) -> JournalOwner: ...

    @property
    def epochs(self) -> Epochs: ...

    @property
    def levels(self) -> LevelStore: ...

    @property
    def sequence(self) -> int:
        """The number of changes committed by this journal across all repositories.
        It never decreases."""
        ...

    @property
    def feed(self) -> Feed: ...

    @property
    def write_delay_s(self) -> float:
        """How long a durable write takes now: the smoothed time of recent syncs, or the age of the
        running one if that is longer. An idle journal keeps its last value."""
        ...

    async def measure_write_delay(self) -> None:
        """Updates ``write_delay_s``.
        Waits for the running sync or, if there is none, for a write that changes nothing."""
        ...

    @property
    def failed(self) -> str:
        """Why the journal refuses all writes until the next restart.
        Empty while the journal accepts writes."""
        ...

    def fail(self, reason: str) -> None:
        """Refuses all further writes until the node is restarted, because the journal's disk has
        failed."""
        ...

    @property
    def gone(self) -> str:
        """Why this journal is permanently unreadable (its files were removed, renamed or replaced),
        or an empty string. Once the journal is gone, ``failed`` also stays set, and the node
        switches to another journal."""
        ...

    async def check_gone(self) -> None:
        """Check whether the journal is ``gone``, even if there are no writes."""
        ...

    @property
    def integrity(self) -> JournalIntegrity: ...

    @property
    def followed(self) -> Followed: ...

    @property
    def files_removed(self) -> Mapping[str, int]:
        """Counts the large files dropped since startup.
        The counts are grouped by the first two digits of the file name."""
        ...

    @property
    def tree(self) -> Tree: ...

    @property
    def damages(self) -> Sequence[JournalDamaged]:
        """A bounded list of damaged rows that were found during reads and are not repaired yet."""
        ...

    def repaired(self, damage: JournalDamaged) -> None:
        """Clears a damage report after a repair, or after a check found no such damage."""
        ...

    async def load(self, repository: RepoId, members: VoterSet) -> Loaded:
        """Loads a repository's record and register.
        ``members`` is the default voter set for an uncreated repository."""
        ...

    def write(
        self,
        op: Op,
        *,
        at_ms: int,
        certificate: Certificate | None = None,
        packs: Sequence[InlinePack] = (),
        later: bool = False,
    ) -> asyncio.Future[tuple[WriteVerdict, AcceptorRecord]]:
        """Runs ``op`` on the current record, inside the transaction. Stores the result with its
        related data: the small packs of an accepted change, or the history row, refs and
        certificate of a commit. Writes are performed, and their futures resolved, in call order. A
        write is durable when its future has a result.

        Set ``later`` for a commit that is already in effect. Such a write waits for the next
        transaction (J1), survives a full disk (J2), and is performed before history is read
        (J3)."""
        ...

    async def depart(self, repository: RepoId, moved: Moved) -> bool:
        """Durably drops a repository that has moved away. Its replica must not be loaded. Keeps
        only ``moved``, and a promise that outranks all earlier voter sets (P7). If the journal has
        a later voter set, drops nothing and returns false."""
        ...

    async def set_aside(self, repository: RepoId, aside: SetAside) -> None:
        """Durably stores why this replica is set aside.
        If a reason is already stored, the harder-to-clear reason wins."""
        ...

    async def add_certificate(self, certificate: Certificate) -> None:
        """Stores a certificate that arrived after this node had already learned of the commit."""
        ...

    async def mark_synced(self, repository: RepoId, version: int) -> None:
        """Lazily records that the repository is durable up to ``version``, so that the journal may
        drop its small packs."""
        ...

    async def unsynced(self) -> Sequence[tuple[RepoId, int]]:
        """Returns (repository, synced version) for each repository that may not be durable.
        These are replayed at startup."""
        ...

    async def in_doubt(self) -> Sequence[RepoId]:
        """Returns the repositories with an in-doubt change: one that is accepted on top of the
        committed position."""
        ...

    async def history(self, repository: RepoId, since: int, limit: int) -> tuple[HistoryEntry, ...]:
        """Returns up to ``limit`` committed changes after version ``since``, oldest first. Stops
        early if the changes are large, or at a change that a snapshot skipped. Raises
        ``HistorySkipped`` if the very first change was skipped."""
        ...

    async def dated(self, repository: RepoId, after: str, before: str) -> DatedPage:
        """Finds the repository's transactions whose IDs sort between ``after`` and ``before``."""
        ...

    async def skipped(self, repository: RepoId) -> range:
        """Returns the range of versions that snapshots may have left out of history (K10)."""
        ...

    async def with_skipped(self, after: str, limit: int) -> Sequence[RepoId]:
        """Returns the repositories that have skipped versions, in key order, starting after the key
        ``after``."""
        ...

    async def fill_history(self, repository: RepoId, entries: Sequence[HistoryEntry]) -> None:
        """Backfills the end of a gap in history. The caller verifies ``entries``.
        Does nothing if the gap has since grown."""
        ...

    async def find(
        self, txn: TxnId, *, retries: bool = False
    ) -> tuple[RepoId, HistoryEntry] | None:
        """Finds the committed change that contains this transaction.
        With ``retries``, also matches ``txn.2`` and so on."""
        ...

    async def find_key(self, repository: RepoId, key: str) -> HistoryEntry | None:
        """The first committed change that contains a request with this idempotency key."""
        ...

    async def search_key(self, repository: RepoId, key: str, *, flush: bool) -> KeySearch:
        """Without ``flush``, the search causes no write, and leaves out a commit that is still
        queued (J3)."""
        ...

    async def repositories(self, after: str, limit: int) -> Sequence[Register]:
        """Returns a page of existing repositories in key order, omitting their refs, packs, large
        files and locks."""
        ...

    async def sizes(self, repositories: Sequence[RepoId]) -> Mapping[RepoId, int]:
        """Returns the total size of the packs, indexes and large files of each repository."""
        ...

    async def latest(self, before: int | None, limit: int) -> Sequence[Changed]:
        """Returns the existing repositories last changed before sequence number ``before``, most
        recent first."""
        ...

    async def latest_among(self, repositories: Sequence[RepoId]) -> Sequence[Changed]:
        """Like ``latest``, for these repositories, and in any order."""
        ...

    async def locks(self, query: LockQuery) -> Sequence[tuple[RepoId, Lock]]:
        """Returns a page of the Git LFS locks of some holders, in all repositories."""
        ...

    async def with_open_pulls(self, limit: int) -> Sequence[UnverifiedRow]:
        """Returns the repositories that have open pull requests, without reading the others.
        One that is set aside has no voters."""
        ...

    async def with_pulls(self, limit: int) -> Sequence[UnverifiedRow]:
        """Like ``with_open_pulls``, for pull requests in any state. It has no index."""

    async def with_intents(self, limit: int) -> Sequence[UnverifiedRow]:
        """Like ``with_open_pulls``, for those in which one waits for an automatic merge."""
        ...

    async def incomplete(self, after: str, limit: int) -> Sequence[RepoId]:
        """Returns a sorted page of the repositories that have a ref below ``INCOMPLETE_PREFIXES``.
        Before level 10, this reads all refs."""
        ...

    async def held_among(self, repositories: Sequence[RepoId]) -> Sequence[UnverifiedRow]:
        """Like ``with_open_pulls``, but returns those of the given repositories that have a row."""
        ...

    async def recent(self, limit: int) -> Sequence[Committed]:
        """Returns the most recent changes across all repositories, newest first."""
        ...

    async def changed(
        self, since: int, limit: int, *, flush: bool = True
    ) -> tuple[int, Sequence[UnverifiedRow]]:
        """Returns the last sequence number and the rows of a page of ``feed``, without a cursor's
        guarantees. Only peers read it so, because their messages have bare sequence numbers."""
        ...

    async def held(self, after: str, limit: int) -> Sequence[UnverifiedRow]:
        """Returns a page of repository rows in key order, starting after the given key."""
        ...

    async def without_history(self, repositories: Sequence[RepoId]) -> Sequence[RepoId]:
        """Returns the given repositories that have neither a committed change nor a tombstone on
        this node."""
        ...

    async def receive_list(self) -> IncomingList | None:
        """Returns on-disk storage for a snapshot's long repository list, or ``None`` if the journal
        is not on disk."""
        ...

    async def inline_pack(self, pack: PackRef) -> InlinePack | None:
        """A small pack that is kept in the journal until the repository is synced."""
        ...

    async def packs_in_use(self) -> set[str]:
        """Returns the SHA-256 of every pack used by an accepted or committed change that is not
        synced yet (O4)."""
        ...

    async def transaction(self, txn: TxnId) -> TransactionRecord | None: ...

    async def flush(self) -> None:
        """Returns when all earlier writes are durable, including those that are not urgent."""
        ...

    def keep_transaction(self, record: TransactionRecord) -> None:
        """Stores a record without waiting for the write.
        If there are too many records, drops the oldest settled ones first."""
        ...

    async def close(self) -> None: ...
