"""The errors that the ports may raise. Adapters translate foreign exceptions into one of these.

NodeError
├── TransportError              the peer or the broker
│   ├── PeerUnreachable         nothing was delivered, as far as is known
│   │   └── PeerRefused         the network works, but the request was refused
│   └── NoAnswer                it may have been delivered
├── StorageError                this node's disk
│   ├── DataDirectoryInUse      another process holds it
│   ├── UnsupportedEnvironment  the system, Python, SQLite or git is not what a node needs
│   ├── JournalRefused          it belongs to another node or cluster, or is damaged
│   │   ├── MembersChanged      the ``members`` setting contradicts the data
│   │   └── JournalDamaged      a row differs from what was written
│   ├── ListUnreadable          the list of repositories, or its index, is damaged
│   ├── BucketFailed            the bucket for large files does not answer, or refuses
│   │   └── BucketUnavailable   a retry may succeed
│   │       └── DeliveryFailed  the server has broken off its answer, or reports its own error
│   └── DiskRefused             the disk is full or failing; no promise depends on the write
│       ├── DiskFull            it works again once there is space
│       ├── DiskFailed          earlier writes may be lost as well
│       ├── OutOfResources      no memory, descriptors or processes are left
│       ├── PermissionDenied    a file has the wrong owner or mode
│       └── WrongKind           the disk works, but a folder is in a file's place, or vice versa
├── PackRefused                 the client's objects are invalid; the message is git's own
│   └── PackTooLarge            it exceeds ``pack_bytes_max``
├── FileRefused                 bytes that do not match the large file's checksum
│   └── FileTooLarge            a limit on large files was reached
├── PreReceiveFailed             the operator's program did not validate a push
├── FetchFailed                  git could not answer a fetch
│   └── FetchRefused            the client's request is at fault
│       └── ArchiveRefused      the archive's format cannot hold the commit
├── Busy                        a limit on concurrent work was reached
│   ├── ShortOfMemory           git processes used too much memory in total
│   └── TooSlow                 a slow client lost its slot to another client
└── ReadRefused                 a repository cannot be read; includes this node's position if known
    ├── RepositoryAbsent        never existed, or was deleted
    └── ReadUnavailable         no majority answered in time, or this replica is set aside
        ├── NoMajority          too few voters answer; a retry may succeed
        ├── BeingRepaired       this replica is damaged or set aside
        ├── RepositoryIncomplete  its restore or import has not finished
        ├── VersionNotReached   this node did not reach the reader's version in time
        └── NotAMember          this node may not serve any repository now
"""

from collections.abc import Collection, Sequence
from enum import Enum
from typing import ClassVar

from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason, Sentence
from node.protocol.model.table import Unreadable


class NodeError(Exception):
    """The base class of all node errors. Error messages are short and lower-case."""

    usual_reason: ClassVar[Reason | None] = None
    """The reason of this type of error, unless the message is a ``Sentence`` with its own."""

    @property
    def sentence(self) -> str:
        """The message, as a ``Sentence`` if the error has a reason."""
        if self.args and isinstance(self.args[0], Sentence):
            return self.args[0]
        return self.usual_reason.worded(str(self)) if self.usual_reason else str(self)


class TransportError(NodeError):
    """A request to a peer received no reply."""

    def __init__(self, message: str, *, wrong_version: bool = False) -> None:
        super().__init__(message)
        self.wrong_version = wrong_version
        """Whether an envelope was refused because its sender and its receiver run incompatible
        versions."""


class PeerUnreachable(TransportError):
    """The peer is not connected, refused the connection, or is unroutable.
    As far as is known, nothing was delivered."""


class PeerRefused(PeerUnreachable):
    """The request was answered with a refusal, so the network has carried it."""


class NotOnPeer(PeerRefused):
    """The peer answered that it does not have what was requested."""


class NoAnswer(TransportError):
    """No reply arrived in time. The request may still have been delivered."""


class StorageError(NodeError):
    """This node's disk or journal caused an error."""


class ListUnreadable(StorageError, Unreadable):
    """The list of repositories cannot be read from this node's disk.
    The node repairs any damage by itself."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"this node cannot read the list of repositories: {reason}")


class DataDirectoryInUse(StorageError):
    """Another process has locked this data directory."""


class JournalRefused(StorageError):
    """The journal belongs to another node or cluster, is of an unknown format, or is damaged."""


class UnsupportedEnvironment(StorageError):
    """The system, Python, SQLite or git does not meet a node's requirements.
    This does not imply damaged data."""


class MembersChanged(JournalRefused):
    """The ``members`` setting does not list the cluster's founding nodes."""

    def __init__(self, configured: Sequence[str], actual: Sequence[str], source: str) -> None:
        super().__init__(
            f"members lists {', '.join(configured)}, but {source} has {', '.join(actual)}. "
            "Restore that list. To add or remove nodes, use gitquorum node "
            "(see: gitquorum manual run/scaling)"
        )


class DamagedPart(Enum):
    """The damaged part of a journal, which determines how the damage is repaired."""

    RECORD = "record"
    """An acceptor record is damaged.
    This node no longer knows its own promises and votes, so it must rejoin (R4)."""
    VALUE = "value"
    """A register's name, HEAD, voters, last deletion or marks are damaged.
    These fields are rebuilt from history."""
    REFS = "refs"
    """A register's refs are damaged. They are rebuilt from history."""
    HISTORY = "history"
    """A committed change is damaged.
    It is downloaded again from a peer, and verified against the digest chain."""
    CERTIFICATE = "certificate"
    """A certificate is damaged.
    It is downloaded again from a peer, and its signatures are verified."""
    PACK = "pack"
    """A small pack is damaged.
    It is copied from the repository or downloaded again, and its checksum is verified."""
    INDEX = "index"
    """The index that lists transactions and needed packs is damaged.
    It is rebuilt from history and the acceptor record."""
    DATABASE = "database"
    """SQLite cannot read the database pages.
    Nothing in the journal can be trusted, so the node must rejoin (R4)."""


class JournalDamaged(JournalRefused):
    """A row of the journal does not match its checksum. The row was not used for any decision."""

    def __init__(
        self, repository: RepoId | None, part: DamagedPart, detail: str, version: int = 0
    ) -> None:
        where = f" of {repository}" if repository else ""
        at = f" at version {version}" if version else ""
        super().__init__(f"the journal is damaged: {part.value}{where}{at}: {detail}")
        self.repository = repository
        self.part = part
        self.detail = detail
        self.version = version
        """The version of the damaged change, if the damaged row is a change."""


class DiskRefused(StorageError):
    """The disk is full or failing. None of the node's promises depend on the failed write."""


class DiskFull(DiskRefused):
    """The disk is full, or its quota is used up. Retry when space is available."""

    usual_reason = Reason.DISK_FULL


class DiskFailed(DiskRefused):
    """An I/O error. A failed fsync cannot be retried: the kernel has marked the pages clean, so a
    retry falsely succeeds."""


class OutOfResources(DiskRefused):
    """No memory, file descriptors or processes are left. This does not imply damaged data."""


class PermissionDenied(DiskRefused):
    """A file has the wrong owner or mode.
    Nothing is lost; the message names the file and the command that fixes it."""


class WrongKind(DiskRefused):
    """Another program removed a path or changed its type (folder, file or symbolic link).
    No synced data is lost."""


class PackRefused(NodeError):
    """The objects of a push were refused.
    The message is git's own, and is ready for the ``unpack`` line of a report-status."""


class PackTooLarge(PackRefused):
    """The pack is larger than ``pack_bytes_max``."""


class BucketFailed(StorageError):
    """A bucket does not answer, or refuses the request."""


class BucketRefused(BucketFailed):
    """The bucket has answered with an error that a retry would meet again."""

    def __init__(self, message: str, status: int, code: str) -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class BucketUnavailable(BucketFailed):
    """The bucket does not answer, or is overloaded. A retry may succeed."""


class DeliveryFailed(BucketUnavailable):
    """The server has broken off its answer, or reports an internal error. If that recurs for only
    one object, the server's copy of it is probably damaged."""

    def __init__(self, message: str, received_bytes: int = 0) -> None:
        super().__init__(message)
        self.received_bytes = received_bytes


class FileRefused(NodeError):
    """A large file was refused: its bytes do not match its SHA-256."""


class EditRefused(NodeError):
    """A status or a release was not written.
    ``errors`` contains GitHub's error codes, which clients rely on."""

    def __init__(self, message: str, *errors: dict[str, str]) -> None:
        super().__init__(message)
        self.errors = errors


class QuotaExceeded(NodeError):
    """The write would exceed a quota. The message states the usage and the limit."""


class FileTooLarge(FileRefused):
    """A limit on large files was reached."""


class PreReceiveFailed(NodeError):
    """The ``pre_receive`` program cannot be run, or took too long.
    Nothing was written, and the client is not at fault."""


class FetchFailed(NodeError):
    """``git upload-pack`` failed; the text is git's own."""

    def __init__(self, said: str, answer: bytes = b"") -> None:
        super().__init__(said)
        self.answer = answer
        """Git's full response. Set only if the response explains the failure and nothing has been
        sent to the client yet."""


class FetchRefused(FetchFailed):
    """git rejected the request, for example because an object is missing or ``--shallow-since`` is
    after the last commit."""


class ArchiveRefused(FetchRefused):
    """The archive's format cannot hold the commit, so a retry fails too."""


class Busy(NodeError):
    """A limit on concurrent work was reached. Try again later."""

    usual_reason = Reason.OVERLOADED


class ShortOfMemory(Busy):
    """A git process was killed, because the git processes together used too much memory."""

    def __init__(self) -> None:
        super().__init__("this node is short of memory for git; try again later")


class TooSlow(Busy):
    """A client read its response too slowly, so its slot was given to another client."""


class ReadRefused(NodeError):
    """A repository cannot be read.
    ``position`` is the last position that this node has applied, or ``None`` if unknown."""

    def __init__(self, message: str, position: Position | None = None) -> None:
        super().__init__(message)
        self.position = position


class RepositoryAbsent(ReadRefused):
    """The repository does not exist at the version that was read."""


class ReadUnavailable(ReadRefused):
    """Either a linearizable read found no majority in time, or this replica is set aside and serves
    no reads. In the first case, a read with ``local`` consistency would succeed, possibly with
    stale data."""


class FileLost(ReadUnavailable):
    """Every node has answered that it lacks a large file."""


class NoMajority(ReadUnavailable):
    """Too few voters have answered. The read can succeed once ``needed`` of ``voters`` do."""

    def __init__(self, message: str, voters: Collection[NodeId], needed: int) -> None:
        super().__init__(message)
        self.voters = voters
        self.needed = needed


class BeingRepaired(ReadUnavailable):
    """This node's replica is damaged or set aside. Another node can serve the read."""


class RepositoryIncomplete(ReadUnavailable):
    """The repository's restore or import has not finished.
    If it was interrupted, only an operator can finish it."""


class HistorySkipped(ReadUnavailable):
    """This node caught up from a snapshot, and has not backfilled the requested part of history yet
    (K10)."""

    def __init__(self, repository: RepoId, version: int) -> None:
        lacks = (
            f"this node lacks version {version} of {repository}, "
            "and downloads it if another node has it"
        )
        super().__init__(f"{lacks}; try again, or ask another node")
        self.version = version


class VersionNotReached(ReadUnavailable):
    """The reader requires a newer version, and this node cannot catch up to that version in
    time."""


class NotAVoter(ReadUnavailable):
    """This node has no copy of the repository.
    ``voters`` is the newest voter set known to this node."""

    def __init__(self, voters: VoterSet) -> None:
        super().__init__(
            f"this node does not store the repository; try again, or ask {', '.join(voters.nodes)}"
        )
        self.voters = voters


class NotAMember(ReadUnavailable):
    """This node is new, starting, rejoining or stopped, so it serves no repository, even for stale
    reads (R4)."""


class RejoinRefused(NodeError):
    """A manual rejoin was refused, because it is not allowed or requires ``--accept-loss``."""
