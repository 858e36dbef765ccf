"""The adapters that a node needs to update push mirrors, and the ways in which an update fails."""

from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from http import HTTPStatus
from typing import NamedTuple, Protocol

from node.protocol.messages import MirrorConflict, MirrorProgress
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register


class Cause(Enum):
    """Why a mirror is not current. Each value is a code of the REST API and a metric's label."""

    PAUSED = "paused"
    """A restore or a rollback has paused the mirror, or one of its repositories."""
    HELD = "held"
    """The cluster was restored from another one's backup, and has not taken over."""
    NOT_ALLOWED = "not-allowed"
    """``mirror_targets`` lacks an origin."""
    TOKEN_UNREADABLE = "token-unreadable"
    TOKEN_REFUSED = "token-refused"
    OWNER_DISABLED = "owner-disabled"
    TARGET_UNREACHABLE = "target-unreachable"
    """The target has not answered, or a gateway says so."""
    TARGET_FAILED = "target-failed"
    """The target is busy, reports an error of its own, or breaks off a push."""
    TARGET_ABSENT = "target-absent"
    TARGET_UNSUITABLE = "target-unsuitable"
    """The target redirects, is no Git repository, or has another object format."""
    CONFLICT = "conflict"
    """Somebody else has created, moved or deleted a ref at the target."""
    REFS_REFUSED = "refs-refused"
    REFS_WITHHELD = "refs-withheld"
    """A ref is not sent, because it would hide a protected branch."""
    FILES_REFUSED = "files-refused"
    FILES_MISSING = "files-missing"
    INCOMPLETE = "incomplete"
    """The repository is still being imported or restored."""
    NODE_FAILED = "node-failed"

    @property
    def is_transient(self) -> bool:
        """Whether it usually ends without a person."""
        return self in (
            Cause.TARGET_UNREACHABLE,
            Cause.TARGET_FAILED,
            Cause.INCOMPLETE,
            Cause.NODE_FAILED,
        )

    @classmethod
    def of_outage(cls, status: int) -> Cause | None:
        """Returns the cause for an HTTP status that is no refusal, or else ``None``."""
        if HTTPStatus.BAD_GATEWAY <= status <= HTTPStatus.GATEWAY_TIMEOUT:
            return cls.TARGET_UNREACHABLE
        is_busy = status in (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
        is_lasting = status in (HTTPStatus.NOT_IMPLEMENTED, HTTPStatus.INSUFFICIENT_STORAGE)
        return cls.TARGET_FAILED if is_busy or (status >= 500 and not is_lasting) else None


class MirrorFailed(Exception):
    """An update of a mirror has failed, or has left some refs behind.
    The message names the cure, and never contains the token."""

    def __init__(
        self,
        cause: Cause,
        message: str,
        *,
        retry_after_s: float = 0.0,
        conflicts: Sequence[MirrorConflict] = (),
        restore: str = "",
        status: int = 0,
    ) -> None:
        """``restore`` identifies the restore that has paused a repository. ``status`` is that of
        the target's HTTP response, if it is known."""
        super().__init__(message)
        self.cause = cause
        self.retry_after_s = retry_after_s
        self.conflicts = tuple(conflicts)
        self.restore = restore
        self.status = status
        self.file: Digest | None = None
        """The large file whose upload has failed."""
        self.concerns_repository = cause is Cause.INCOMPLETE
        """Whether the target works, so that the repository's next push is sent at once."""
        self.has_more = False
        """Whether the update has ended early, so that the next one should follow at once."""
        self.progress: MirrorProgress | None = None
        """What the update has achieved, if the other nodes are to learn it."""


@dataclass(frozen=True, slots=True)
class Remote:
    """One repository on another host, and the token for it."""

    mirror: str
    """The mirror's name, for advice in messages."""
    url: str
    token: str = field(repr=False)
    user: str = ""
    """The user name that goes with the token, if the mirror has one. ``url`` never contains it."""
    push_options: tuple[str, ...] = ()


class RefWrite(NamedTuple):
    """Moves a ref at the target, if it still has the value ``lease``.
    ``ZERO_OID`` stands for an absent ref."""

    ref: str
    lease: Oid
    new: Oid


ReadFile = Callable[[LargeFile], AsyncGenerator[bytes]]


class Targets(Protocol):
    """HTTP to other hosts. Methods follow no redirect, and raise ``MirrorFailed``."""

    async def refs(self, remote: Remote, object_format: ObjectFormat | None) -> Mapping[str, Oid]:
        """Lists the refs as a pusher sees them, which proves that the token may write.
        If ``object_format`` is given, the target must have it."""
        ...

    async def is_gitquorum(self, remote: Remote) -> bool: ...

    async def upload(self, remote: Remote, files: Sequence[LargeFile], read: ReadFile) -> None:
        """Uploads those of a batch of large files that the target lacks, in order. It stops at the
        first one that fails, and names it in the error's ``file``."""
        ...

    async def close(self) -> None: ...


class Outgoing(Protocol):
    """The git processes that serve a mirror. The objects of ``register`` must be on disk.
    Methods raise ``NodeError``. Objects in ``known`` that this node lacks are ignored."""

    async def descends(self, register: Register, old: Oid, new: Oid) -> bool:
        """Whether ``old`` is a commit of this repository, and an ancestor of ``new``."""
        ...

    async def pointed_to(
        self, register: Register, tips: Collection[Oid], known: Collection[Oid]
    ) -> dict[Digest, str]:
        """Returns the large files that the history between ``known`` and ``tips`` points to, each
        with a printable path."""
        ...

    async def has_lfs_url(self, register: Register) -> bool:
        """Whether ``.lfsconfig`` on the default branch names a server for the large files."""
        ...

    async def size(self, register: Register, tips: Collection[Oid], known: Collection[Oid]) -> int:
        """Returns the stored size of the history between ``known`` and ``tips``, in bytes."""
        ...

    async def next_piece(
        self, register: Register, tips: Collection[Oid], known: Collection[Oid], bytes_max: int
    ) -> Oid | None:
        """Returns a commit to send ahead of ``tips``, or ``None`` if the rest fits into one push.
        A piece exceeds ``bytes_max`` only if it is a single commit."""
        ...

    async def push(
        self, register: Register, remote: Remote, writes: Sequence[RefWrite]
    ) -> Mapping[str, str]:
        """Runs one ``git push``. Returns the refs that were refused, each with the reason.
        Raises ``MirrorFailed`` if the push has failed as a whole."""
        ...


@dataclass(frozen=True, slots=True)
class DataStamp:
    """What a node noted about its data directory, in order to notice a rollback."""

    incarnation: int
    generation: str
    """The mirrors' generation (``node/records/access/hooks/mirrors.py``), as far as the node knew
    it."""
    loss_accepted: bool = False
    is_copy: bool = False
    """Whether the file has been copied since the node wrote it. It is set only by ``load``."""


class DataStampFile(Protocol):
    async def load(self) -> DataStamp | None:
        """Returns ``None`` if the file is absent or unreadable."""
        ...

    async def save(self, stamp: DataStamp) -> None:
        """Replaces the file durably. Raises ``StorageError``."""
        ...


@dataclass(frozen=True, slots=True)
class MirrorEdges:
    """The adapters that a node needs to update mirrors."""

    targets: Targets
    outgoing: Outgoing
    stamp: DataStampFile
