"""What a node exchanges with a backup or a restore.
Commands can import these types without importing the service."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated

import msgspec

from node.common.ports.journal import FeedCursor
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId, Oid, Position, RefName, RepoId
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.protocol.model.quorum import VoterSet
from node.protocol.queries import FeedReport
from node.records.catalog.repositories import State

LISTED = "list"
"""The value of ``SummaryPage.journal`` if the page comes from the list of repositories.
Such a page covers all members."""
BATCH_MAX = 100
"""How many repositories or blobs one request may name."""
RESTORED_MAX = 64
RESTORED_REFS_MAX = 1000
RESTORED_BYTES_MAX = 4 * 1024**2
"""The limits on a restore's batch: its repositories, the refs of each, and all packs and refs."""


@dataclass(frozen=True, slots=True)
class Signers:
    """The nodes that sign a cluster's certificates."""

    cluster: str
    keys: Mapping[NodeId, tuple[str, ...]]
    """Public keys by node, including retired keys and removed nodes."""


@dataclass(frozen=True, slots=True)
class Copy:
    """One node's view of a listed repository."""

    id: RepoId
    name: str
    state: State
    position: Position
    """The position of this node's copy, or version 0 if it has no copy."""
    voters: VoterSet
    """The newest voter set known to this node."""
    unrestored: bool
    """Whether this node may have lost some of this repository's data (P6)."""
    history_missing: bool = False
    """Whether this node has skipped part of the history, and its last attempt to download that part
    has failed (K10)."""
    is_current: bool = False
    """Whether the repository exists at ``position``, and this copy serves it with no change in
    doubt."""


@dataclass(frozen=True, slots=True)
class CopyPage:
    copies: tuple[Copy, ...]
    next: str | None


class FeedsWanted(msgspec.Struct, forbid_unknown_fields=True):
    cursors: dict[NodeId, FeedCursor]
    ended: set[NodeId]
    """The nodes whose last page the client already has."""
    failed: set[NodeId]
    """The nodes that count as missing without being asked again."""


@dataclass(frozen=True, slots=True)
class FeedPages:
    by_node: dict[NodeId, FeedReport]
    members: tuple[NodeId, ...]
    near: tuple[NodeId, ...]
    """The members in this node's region that have answered, beginning with this node."""
    is_whole: bool
    """Whether every acknowledged change is on a node that has answered, now or before."""


class BatchWanted(msgspec.Struct, forbid_unknown_fields=True):
    saved: Annotated[dict[RepoId, Position], msgspec.Meta(max_length=BATCH_MAX)]
    """The position that the client has of each repository, or version 0."""
    confirmed: dict[RepoId, int] = {}
    """The fingerprints of positions that the client knows to be recent enough. A copy that has such
    a position is sent without asking a majority."""


class Small(msgspec.Struct, omit_defaults=True):
    """What a backup needs of one small repository."""

    position: Position | None
    """``None`` if the repository does not exist."""
    snapshot: str = ""
    """The only page of the snapshot. It is empty if the client has this position."""
    continues: bool = False
    """Whether the repository's history has the client's position."""
    packs: tuple[InlinePack, ...] = ()
    """Some or all of the packs that were added after that position."""
    creation: Change | None = None


class BlobsWanted(msgspec.Struct, forbid_unknown_fields=True):
    oids: Annotated[set[Oid], msgspec.Meta(max_length=BATCH_MAX)]


class ToCreate(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    digest: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    """That of the saved position."""
    head: RefName
    object_format: ObjectFormat | None
    home: str


_FullOid = Annotated[Oid, msgspec.Meta(pattern=rf"\A(?:{OID_PATTERN})\Z")]


class ToRestore(msgspec.Struct, forbid_unknown_fields=True):
    """One small repository of a restore's batch."""

    name: str
    creation: ToCreate | None
    """``None`` if an earlier request has created it."""
    refs: Annotated[dict[str, _FullOid], msgspec.Meta(max_length=RESTORED_REFS_MAX)]
    pack: bytes


class BatchToRestore(msgspec.Struct, forbid_unknown_fields=True):
    repositories: Annotated[list[ToRestore], msgspec.Meta(max_length=RESTORED_MAX)]


@dataclass(frozen=True, slots=True)
class BatchRestored:
    """Names the repositories as the request did, and omits those that have failed."""

    done: list[str]
    elsewhere: dict[NodeId, list[str]]
    """Those of which this node has no copy, by the node to send them to."""
