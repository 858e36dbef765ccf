"""A change: one atomic transition of one repository's register, and the digest that chains it to
its base.

A change names its base, so it fits one place in history only. Requests of several clients for one
repository can share a change (group commit); each keeps its own ``TxnId``. A change names its packs
by checksum only. The digest covers these names, so two voters at one position have the same set of
packs.
"""

import json
from dataclasses import dataclass
from enum import Enum

from node.protocol.model.handover import Handover
from node.protocol.model.ids import (
    ZERO_OID,
    Digest,
    NodeId,
    Oid,
    Position,
    RefName,
    RepoId,
    TxnId,
    digest_of,
)
from node.protocol.model.lfs import LargeFile, LfsUpdate
from node.protocol.model.names import (
    RepositoryName,
    check_digest,
    check_node_id,
    check_oid,
    check_repo_id,
    check_stored_ref,
    check_txn_id,
    check_writable_ref,
)
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.quorum import VoterSet
from node.protocol.unset import UNSET, Unset

PACKS_PER_REQUEST_MAX = 2048
"""The limit is high because a fork must list all its packs in one request: objects in one pack
refer to objects in others."""
UPDATES_PER_REQUEST_MAX = 25_000
REQUESTS_PER_CHANGE_MAX = 64
NOTE_LENGTH_MAX = 16_384
REPLACED_MAX = 2048


class ChangeKind(Enum):
    """What a change does to the register."""

    CREATE = "create"
    """Creates an empty repository, either for the first time or after a deletion."""
    UPDATE = "update"
    """Updates refs atomically."""
    DELETE = "delete"
    """Writes a tombstone, so that a deletion has a version like any other change."""
    PACK = "pack"
    """Replaces packs with new ones, without moving a ref (K1)."""
    MARK = "mark"
    """Begins a garbage collection, which will remove the unreachable objects from the packs that
    are currently listed (K3)."""
    SWEEP = "sweep"
    """Replaces all marked packs with a single pack that contains the objects to keep (K3)."""
    UPLOAD = "upload"
    """Adds large files (L1)."""
    DROP = "drop"
    """Removes large files (L5)."""
    LOCK = "lock"
    """Locks or unlocks a path."""
    HANDOVER = "handover"
    """Replaces the voters that decide the following changes (P1)."""
    LABEL = "label"
    """Records that the repository list now has a new name or state for this repository (N5)."""


ADMINISTRATIVE = frozenset({ChangeKind.HANDOVER, ChangeKind.LABEL})
"""Changes that modify no files, and are also allowed on a deleted repository."""
MAINTENANCE = ADMINISTRATIVE | frozenset(
    {ChangeKind.PACK, ChangeKind.MARK, ChangeKind.SWEEP, ChangeKind.DROP}
)
"""Changes that nodes make on their own initiative. They do not move any ref."""
LFS = frozenset({ChangeKind.UPLOAD, ChangeKind.DROP, ChangeKind.LOCK})
REPLACING = frozenset({ChangeKind.PACK, ChangeKind.SWEEP})


@dataclass(frozen=True, slots=True)
class RefUpdate:
    """Moves one ref from ``old`` to ``new``.
    ``peeled`` is an annotated tag's final target, which ref advertisements need."""

    ref: RefName
    old: Oid
    new: Oid
    peeled: Oid | None = None

    def __post_init__(self) -> None:
        check_stored_ref(self.ref)
        check_oid(self.old)
        check_oid(self.new)
        if self.peeled is not None:
            check_oid(self.peeled)

    @property
    def deletes(self) -> bool:
        return self.new == ZERO_OID

    @property
    def object_format(self) -> ObjectFormat:
        return ObjectFormat.of(self.old if self.deletes else self.new)

    @property
    def spelled(self) -> tuple[Oid, Oid]:
        """The old and the new value as git writes them."""
        return self.object_format.spelled(self.old), self.object_format.spelled(self.new)


@dataclass(frozen=True, slots=True)
class PackRef:
    """A reference to one pack and its index (the claim check pattern).
    The reference is identical on every node."""

    name: str
    """``pack-<checksum>``, as git named it."""
    sha256: Digest
    size_bytes: int
    index_sha256: Digest
    index_size_bytes: int

    def __post_init__(self) -> None:
        if not self.name.startswith("pack-"):
            raise ValueError(f"{self.name!r} is not the name of a pack")
        check_oid(self.name.removeprefix("pack-"))
        check_digest(self.sha256)
        check_digest(self.index_sha256)
        if self.size_bytes < 32 or self.index_size_bytes < 32:
            raise ValueError("the pack or its index is too small")

    @property
    def object_format(self) -> ObjectFormat:
        return ObjectFormat.of(self.name.removeprefix("pack-"))


@dataclass(frozen=True, slots=True)
class Label:
    """Records which version of the repository list changed a repository's name or state (N5).
    The register omits ``text``."""

    version: int
    text: str = ""
    """What has changed, for webhooks and history."""

    def __post_init__(self) -> None:
        if self.version < 1 or len(self.text) > 1024:
            raise ValueError(
                "a label must have a positive version, and a text of at most 1024 characters"
            )


@dataclass(frozen=True, slots=True)
class Request:
    """One client's push, upload, creation or deletion, or a node's own maintenance request such as
    a repack."""

    txn: TxnId
    actor: str
    """The user's name, or ``anonymous`` if access is open."""
    node: NodeId
    """The node that received the request."""
    at_ms: int
    """The time on that node's clock, in milliseconds since 1970. It is informational: no safety
    rule uses it."""
    updates: tuple[RefUpdate, ...] = ()
    head: RefName | None = None
    """The new target of HEAD, or ``None`` to leave it unchanged.
    A request may move HEAD without updating any ref."""
    packs: tuple[PackRef, ...] = ()
    key: str | None = None
    """The client's ``Idempotency-Key``.
    It is part of history, so every node can recognise a repeated request."""
    replaces: tuple[str, ...] = ()
    """The names of the packs that a repack or a garbage collection replaces."""
    marked: int = 0
    """The value of ``Register.marked`` when the request's objects were checked (K3)."""
    keeps_from: int = 0
    """For a ``MARK`` change, the oldest version to preserve. The garbage collection keeps all
    objects reachable from this version on."""
    dropped: int = 0
    """The value of ``Register.dropped`` when the request's LFS pointers were checked (L5)."""
    lfs: LfsUpdate | None = None
    parent: str = ""
    """The parent repository, set in the changes that create a fork."""
    handover: Handover | Unset = UNSET
    label: Label | Unset = UNSET
    access_version: int | Unset = UNSET
    """The version of the access records that authorized ``actor``.
    Set for pushes to an outpost (H6)."""
    object_format: ObjectFormat | Unset = UNSET
    """The object format chosen by the repository's creator.
    Set only in a creation request."""
    note: str | Unset = UNSET
    """What the request does to a pull request (``pulls/notes.py``). Only webhooks use it.
    Stored digests leave it out, so the journal's checksums protect it from damage."""

    def __post_init__(self) -> None:
        check_txn_id(self.txn)
        check_node_id(self.node)
        if self.head is not None:
            check_writable_ref(self.head)
        if len(self.updates) > UPDATES_PER_REQUEST_MAX or len(self.packs) > PACKS_PER_REQUEST_MAX:
            raise ValueError(
                f"a request can have at most {UPDATES_PER_REQUEST_MAX} ref updates and "
                f"{PACKS_PER_REQUEST_MAX} packs"
            )
        moves_refs = bool(self.updates or self.head)
        if self.replaces and (moves_refs or not self.packs or len(self.replaces) > REPLACED_MAX):
            raise ValueError(
                f"a repack must add a pack, replace at most {REPLACED_MAX} packs, "
                "and leave refs unchanged"
            )
        if self.lfs and (moves_refs or self.packs):
            raise ValueError("a request for large files or locks must not change refs or packs")
        if self.note and len(self.note) > NOTE_LENGTH_MAX:
            raise ValueError(f"a note must be at most {NOTE_LENGTH_MAX} characters long")
        if self.parent:
            check_repo_id(self.parent)
        if len(self.actor) > 256 or (self.key is not None and len(self.key) > 256):
            raise ValueError(
                "the actor and the idempotency key must each be at most 256 characters long"
            )

    @property
    def update_count(self) -> int:
        return len(self.updates)


@dataclass(frozen=True, slots=True)
class Needs:
    """The packs required to reach ``position``. A ``Change`` has the same three attributes."""

    repository: RepoId
    position: Position
    packs: tuple[PackRef, ...]


class _Remembered:
    """Cached values of a ``Change``. Its ``==``, ``hash``, ``repr`` and encoding omit them."""

    __slots__ = ("_packs", "_position")
    _position: Position
    _packs: tuple[PackRef, ...]


@dataclass(frozen=True, slots=True)
class Change(_Remembered):
    """One atomic transition of ``repository`` from ``base``."""

    repository: RepoId
    base: Position
    kind: ChangeKind
    requests: tuple[Request, ...]
    name: str = ""
    """``owner/name`` as the creator spelled it. Only a creation sets it."""
    voters: VoterSet | None = None
    """The voter set. Only a creation sets this field.
    The voter set survives deletion and re-creation."""
    value: str = ""
    """``Register.value`` after this change (K6).
    Coordinators always set it, and a snapshot cannot be verified without it."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if not 1 <= len(self.requests) <= REQUESTS_PER_CHANGE_MAX:
            raise ValueError(f"a change must have 1 to {REQUESTS_PER_CHANGE_MAX} requests")
        creates = self.kind is ChangeKind.CREATE
        if creates != (self.voters is not None) or creates != bool(self.name):
            raise ValueError(
                "a creation must have a name and a voter set, and other changes must have neither"
            )
        if creates and RepositoryName.parse(self.name).key != self.repository:
            raise ValueError("the repository name does not match the change's repository ID")
        for request in self.requests:
            self._check_request(request)

    def _check_request(self, request: Request) -> None:
        """Raises ``ValueError`` unless the request fits this kind of change."""
        if request.object_format is not UNSET and self.kind is not ChangeKind.CREATE:
            raise ValueError("only a creation may choose an object format")

        shared = len(self.requests) > 1
        changes_content = bool(request.updates or request.head or request.packs)
        replacing = self.kind in REPLACING
        marks = self.kind is ChangeKind.MARK
        if replacing != bool(request.replaces) or ((replacing or marks) and shared):
            raise ValueError(
                "a repack or sweep must replace packs, and no other change may do so; "
                "a mark, repack or sweep must have exactly one request"
            )
        if marks != (request.keeps_from > 0) or (marks and changes_content):
            raise ValueError(
                "keeps_from is required for a mark and invalid otherwise; "
                "a mark must not change refs or packs"
            )

        if (request.lfs or self.kind in LFS) and _kind_of(request.lfs) is not self.kind:
            raise ValueError("the change's kind does not match its update of large files or locks")
        if request.lfs and not request.lfs.adds and shared:
            raise ValueError(
                "a change that drops files or changes a lock must have exactly one request"
            )

        has_handover = request.handover is not UNSET
        has_label = request.label is not UNSET
        needs_handover = self.kind is ChangeKind.HANDOVER
        needs_label = self.kind is ChangeKind.LABEL
        if has_handover != needs_handover or has_label != needs_label:
            raise ValueError("the change's kind does not match its handover or label")
        if (has_handover or has_label) and (shared or changes_content):
            raise ValueError(
                "a handover or a label must have exactly one request, "
                "and must not change refs or packs"
            )

    @property
    def handover(self) -> Handover | None:
        return self.requests[0].handover or None

    @property
    def chosen_format(self) -> ObjectFormat | None:
        """The object format that this change sets, if the repository has none yet. SHA-1 packs
        leave the format unset, so that SHA-1 repositories have the same register values as in
        earlier releases."""
        if self.packs and self.packs[0].object_format is not ObjectFormat.SHA1:
            return self.packs[0].object_format
        return self.requests[0].object_format or None

    def voters_before(self, after: VoterSet) -> VoterSet:
        """Returns the voter set that decided this change.
        ``after`` is the voter set in force after the change (P12)."""
        handover = self.handover
        return handover.old if handover else after

    @property
    def position(self) -> Position:
        """The position after this change: ``digest[v] = H(digest[v-1], change)``.

        Computed once: every step of the protocol needs it, and a change may have thousands of refs.
        """
        try:
            return self._position
        except AttributeError:
            position = Position(self.base.version + 1, self._digest())
            object.__setattr__(self, "_position", position)
            return position

    @property
    def txns(self) -> tuple[TxnId, ...]:
        return tuple(request.txn for request in self.requests)

    @property
    def update_count(self) -> int:
        return sum(len(request.updates) for request in self.requests)

    @property
    def packs(self) -> tuple[PackRef, ...]:
        """The packs that this change needs, in order and without duplicates."""
        try:
            return self._packs
        except AttributeError:
            named = (pack for request in self.requests for pack in request.packs)
            packs = tuple(dict.fromkeys(named))
            object.__setattr__(self, "_packs", packs)
            return packs

    @property
    def files(self) -> tuple[LargeFile, ...]:
        """The large files that a voter needs on its disk (L1)."""
        adds = (file for request in self.requests if request.lfs for file in request.lfs.adds)
        return tuple(dict.fromkeys(file for file in adds if not file.upload))

    def _digest(self) -> Digest:
        lines = [
            "gitquorum-change-v1",
            self.base.digest,
            str(self.base.version),
            self.repository,
            self.kind.value,
            self.name,
        ]
        lines.append(" ".join(self.voters.nodes) if self.voters else "-")
        if self.voters and self.voters != VoterSet(self.voters.nodes):
            lines.append(f"voters {self.voters.digest}")
        for request in self.requests:
            quoted = json.dumps([request.actor, request.key])
            lines.append(
                f"request {request.txn} {request.node} {request.at_ms} "
                f"{request.head or '-'} {quoted}"
            )
            lines += (f"ref {u.ref} {u.old} {u.new} {u.peeled or '-'}" for u in request.updates)
            lines += (
                f"pack {p.name} {p.sha256} {p.size_bytes} {p.index_sha256} {p.index_size_bytes}"
                for p in request.packs
            )
            if request.replaces:
                lines.append(f"replaces {json.dumps(request.replaces)}")
            if request.marked or request.keeps_from:
                lines.append(f"marked {request.marked} {request.keeps_from}")
            if request.dropped or request.parent:
                lines.append(f"dropped {request.dropped} parent {request.parent}")
            if request.lfs:
                lines += request.lfs.lines()
            if request.handover:
                lines.append(
                    f"handover {request.handover.old.digest} {request.handover.new.digest}"
                )
            if request.label:
                lines.append(f"label {json.dumps([request.label.version, request.label.text])}")
            if request.access_version is not UNSET:
                lines.append(f"access {request.access_version}")
            if request.object_format is not UNSET:
                lines.append(f"format {request.object_format.value}")
        if self.value:
            lines.append(f"value {self.value}")
        return digest_of(*lines)


def _kind_of(update: LfsUpdate | None) -> ChangeKind | None:
    if update is None:
        return None
    if update.adds:
        return ChangeKind.UPLOAD
    return ChangeKind.DROP if update.drops else ChangeKind.LOCK
