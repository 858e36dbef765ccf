"""The history that a restore brings back from a backup.

A restored repository starts a new history, because other nodes sign it. Its *former history* is
stored as data, in compressed blocks of changes that a backup has saved:

- The cluster keeps that of all repositories in large files of ``gitquorum/access``, called parts.
  The cluster record ``former`` names an index for each cluster that this one descends from.
- A repository with pull requests also keeps its own, in a metadata ref for each restore. So its
  conversations keep their events wherever it is restored.

Nothing that gives access or judges a merge reads former history.
"""

import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec import Struct

from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import Digest, Oid, Position, RefName, RepoId
from node.protocol.model.metadata_refs import FORMER_PREFIX
from node.protocol.model.names import RESTORE_KEY_PREFIX
from node.protocol.model.register import Register
from node.records.catalog.repositories import Lists

FORMER = "former"
REPLACED = "former-replaced"
"""The record of the indexes that have left ``FORMER``, until their files are dropped."""
RANGE_SIZES = (4096, 256, 16)
"""A backup saves history in aligned ranges of these sizes, and the rest with the snapshot."""
PART_BYTES = 2 * 1024**2
"""A part ends with the block that reaches this size."""
PART_BYTES_MAX = 64 * 1024**2
GAPS_MAX = 1000
UNPACKED_BYTES_MAX = 512 * 1024**2


class Unreadable(ValueError):
    """Former history is damaged."""


class Block(Struct, frozen=True, omit_defaults=True):
    """Consecutive changes of one repository. It is stored as one line of JSON."""

    repository: RepoId
    first: int
    last: int
    since_ms: int
    until_ms: int
    """The earliest and the latest time of its requests."""
    packed: bytes
    name: str = ""
    """In a part, the repository's name at the time of the backup."""

    @property
    def line(self) -> bytes:
        return msgspec.json.encode(self) + b"\n"


class Unpacked(Struct, frozen=True):
    changes: Sequence[Change]
    blobs: Mapping[Oid, bytes]
    """The access records that the changes name, unless they were lost."""
    size_bytes: int


class Span(Struct, frozen=True, array_like=True):
    """The versions and times of a block, and where it is stored."""

    first: int
    last: int
    since_ms: int
    until_ms: int
    place: str
    """The SHA-256 of a part, or the ID of a commit."""

    @staticmethod
    def of(block: Block, place: str) -> Span:
        return Span(block.first, block.last, block.since_ms, block.until_ms, place)


class Era(Struct, frozen=True):
    """One repository's history in one cluster, up to a backup. It may have gaps."""

    cluster_id: str
    backup_at: str
    repository: RepoId
    first: int
    position: Position
    head: RefName
    """``position`` and ``head`` are those of the backup."""
    saved_ms: int
    """Changes after this time may be missing."""
    spans: tuple[Span, ...]

    def is_restored_by(self, change: Change) -> bool:
        key = change.requests[0].key or ""
        is_creation = change.kind is ChangeKind.CREATE
        return is_creation and key.startswith(f"{RESTORE_KEY_PREFIX}{self.position.digest}-")


class Index(Struct, frozen=True):
    """The former history from one cluster."""

    cluster_id: str
    access: Era | None
    parts: tuple[Digest, ...]
    """The parts with the blocks of all other repositories."""
    gaps: tuple[tuple[RepoId, int, int], ...] = ()
    """The first and last versions that the backup lacked, for up to ``GAPS_MAX`` gaps."""

    @property
    def access_parts(self) -> list[Digest]:
        spans = self.access.spans if self.access else ()
        return list(dict.fromkeys(Digest(span.place) for span in spans))


class _Snapshot(Struct):
    history: Block | None = None


_PACKED = tuple[list[bytes], dict[Oid, bytes]]


def block_of(
    changes: Sequence[Change], encoded: Sequence[bytes], blobs: Mapping[Oid, bytes]
) -> Block:
    """``encoded`` has the JSON of each change."""
    times = [request.at_ms for change in changes for request in change.requests]
    first = changes[0].base.version + 1
    return Block(
        repository=changes[0].repository,
        first=first,
        last=first + len(changes) - 1,
        since_ms=min(times),
        until_ms=max(times),
        packed=zlib.compress(msgspec.msgpack.encode((encoded, dict(sorted(blobs.items()))))),
    )


def unpacked(block: Block) -> Unpacked:
    """Raises ``Unreadable``."""
    try:
        content = zlib.decompressobj().decompress(block.packed, UNPACKED_BYTES_MAX)
        encoded, blobs = msgspec.msgpack.decode(content, type=_PACKED)
        changes = [msgspec.json.decode(each, type=Change) for each in encoded]
    except (zlib.error, msgspec.DecodeError) as error:
        raise Unreadable(str(error)) from error
    if [each.base.version + 1 for each in changes] != list(range(block.first, block.last + 1)):
        raise Unreadable("a block has other versions than it states")
    return Unpacked(changes, blobs, len(content))


def decoded[Value](content: bytes, kind: type[Value]) -> Value:
    """Raises ``Unreadable``."""
    try:
        return msgspec.json.decode(content, type=kind)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise Unreadable(str(error)) from error


def blocks_in(lines: Iterable[bytes]) -> Iterator[Block]:
    """Raises ``Unreadable``."""
    return (decoded(line, Block) for line in lines)


def with_history(page: bytes, tail: Block | None) -> bytes:
    """Adds a field to the JSON of a snapshot's first page. Readers of pages ignore it."""
    return b'{"history":%b,%b' % (msgspec.json.encode(tail), page[1:]) if tail else page


def tail_in(page: bytes) -> Block | None:
    """Undoes ``with_history``. Raises ``Unreadable``."""
    return decoded(page, _Snapshot).history


def ranges_of(register: Register) -> tuple[list[range], range]:
    """Divides a repository's versions into few aligned ranges, and a short tail."""
    first = register.deleted_at_version + 1
    done = 0
    ranges = []
    for size in RANGE_SIZES:
        while done + size <= register.position.version:
            ranges.append(range(max(done + 1, first), done + size + 1))
            done += size
    return list(filter(None, ranges)), range(max(done + 1, first), register.position.version + 1)


def former_refs(register: Register) -> list[RefName]:
    """Returns the refs of a repository's own former history, oldest first."""
    refs = list[RefName]()
    while (ref := former_ref(len(refs) + 1)) in register.refs:
        refs.append(ref)
    return refs


def former_ref(number: int) -> RefName:
    return RefName(f"{FORMER_PREFIX}{number}")


def indexes_in(lists: Lists, record: str = FORMER) -> tuple[Digest, ...]:
    """Returns the large files that are the cluster's indexes, oldest first."""
    return msgspec.json.decode(lists.cluster.get(record, b"[]"), type=tuple[Digest, ...])
