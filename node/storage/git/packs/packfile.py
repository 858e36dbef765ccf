"""Reads packs and their indexes without git: checksums, names, types, and whether a small pack is a
decompression bomb.

Reference: gitformat-pack(5). git validates the packs that clients send (``quarantine.py``). This
module does only the checks that are too frequent to start a process for, or that must run *before*
git gets the pack:

- ``scan`` walks the entries of a small pack and adds up their inflated sizes. A delta of 317 bytes
  can expand a source of 64 KiB to 500 MiB. git itself never creates a delta whose source is less
  than about half the size of its target (``try_delta``), so ``EXPANSION_MAX`` is generous. ``scan``
  inflates at most 1,032 times the pack's size, and keeps only the parents of the commits.
- ``verify_*`` are a voter's checks of a pack: the SHA-256 of both files, the pack's trailer, and
  both index trailers (O2).
- ``Pack`` looks up whether an object is in a pack, and its type. It reads only headers, so a huge
  blob is never loaded.
"""

import os
import re
import struct
import zlib
from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import IntEnum
from hashlib import file_digest, sha256
from pathlib import Path

from dulwich.errors import ApplyDeltaError
from dulwich.pack import apply_delta

from node.common.ports.errors import PackRefused
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat

EXPANSION_MAX = 16
"""The maximum ratio of a delta's target size to its source size."""
EXPANSION_FREE_BYTES = 32 * 1024**2
"""A delta is exempt from ``EXPANSION_MAX`` if its target is no larger than this."""
TAG_BYTES_MAX = 1024**2
COMMITS_MAX = 64
"""``scan`` returns the parents of at most this many commits."""

Parents = Mapping[Oid, tuple[Oid, ...]]
"""Maps each commit to its parents. Only the first eight parents are kept."""
_PARENTS = re.compile(f"tree {OID_PATTERN}\n((?:parent {OID_PATTERN}\n){{0,8}})".encode())

_HEADER = struct.Struct(">4sLL")
_WORD = struct.Struct(">L")
_LONG = struct.Struct(">Q")
_INDEX_MAGIC = b"\xfftOc\x00\x00\x00\x02"
_CHUNK_BYTES = 1024**2
_DELTA_HEADER_BYTES_MAX = 20
"""The header limit fits two 64-bit sizes.
Without a limit, decoding a very long number would take quadratic time."""
_ENTRY_BYTES_MAX = 12 + max(each.oid_bytes for each in ObjectFormat)
"""The maximum size of an entry's header: its type, its size and its delta source's position."""
_PIECE_BYTES = 4096
_NAMES_AT = 8 + 256 * 4
"""The offset of the object names in an index. They follow the magic number and the 256 counts."""
_LARGE_OFFSET = 1 << 31
"""If an offset has this bit, its other bits are a position in the table of 64-bit offsets."""


class EntryKind(IntEnum):
    """Types of pack entries, by git's numbers."""

    COMMIT = 1
    TREE = 2
    BLOB = 3
    TAG = 4
    OFS_DELTA = 6
    REF_DELTA = 7


class MalformedPack(Exception):
    """The bytes are not a valid pack or index. This exception never escapes the package."""


@dataclass(frozen=True, slots=True)
class PackEntry:
    kind: EntryKind
    size: int
    """The inflated size. For a delta, this is the size of the delta rather than of its target."""
    data_at: int
    base: int | Oid | None
    """The offset or name of a delta's source."""


def entry_at(data: bytes, offset: int, object_format: ObjectFormat) -> PackEntry:
    """Raises ``MalformedPack``."""
    try:
        byte = data[offset]
        kind = (byte >> 4) & 7
        size = byte & 15
        shift = 4
        at = offset + 1
        while byte & 128:
            byte = data[at]
            size |= (byte & 127) << shift
            shift += 7
            at += 1
            if shift > 63:
                raise MalformedPack("entry size overflows")

        if kind == EntryKind.OFS_DELTA:
            distance, at = _distance(data, at)
            return PackEntry(EntryKind.OFS_DELTA, size, at, offset - distance)
        if kind == EntryKind.REF_DELTA:
            end = at + object_format.oid_bytes
            return PackEntry(EntryKind.REF_DELTA, size, end, Oid(data[at:end].hex()))
        return PackEntry(EntryKind(kind), size, at, None)
    except (IndexError, ValueError) as error:
        raise MalformedPack("bad entry") from error


def _distance(data: bytes, at: int) -> tuple[int, int]:
    byte = data[at]
    at += 1
    distance = byte & 127
    while byte & 128:
        byte = data[at]
        at += 1
        distance = ((distance + 1) << 7) | (byte & 127)
        if distance > 1 << 62:
            raise MalformedPack("delta offset overflows")
    return distance, at


def delta_sizes(head: bytes) -> tuple[int, int]:
    """Parses the source and target sizes from the first bytes of an inflated delta.
    Raises ``MalformedPack``."""
    sizes = []
    at = 0
    head = head[:_DELTA_HEADER_BYTES_MAX]
    try:
        for _ in range(2):
            size = 0
            shift = 0
            more = True
            while more:
                byte = head[at]
                size |= (byte & 127) << shift
                shift += 7
                at += 1
                more = bool(byte & 128)
            sizes.append(size)
    except IndexError as error:
        raise MalformedPack("bad delta") from error
    return sizes[0], sizes[1]


# ---------------------------------------------------------------- before git gets the pack


def scan(pack: bytes, object_format: ObjectFormat, inflated_bytes_max: int) -> Parents | None:
    """Walks a small, complete pack, and returns the parents of its first non-delta commits. Trust
    the result only after git has accepted the pack. Returns ``None`` if the pack cannot be read to
    its end; git will report the reason.

    Raises:
        PackRefused: the pack is well-formed so far, but too large when inflated, or has trailing
            bytes (which git ignores).
    """
    try:
        end, parents = _scan(pack, object_format, inflated_bytes_max)
    except MalformedPack, zlib.error, struct.error:
        return None
    if end + object_format.oid_bytes < len(pack):
        raise PackRefused("pack has junk at the end")
    return parents if end + object_format.oid_bytes == len(pack) else None


def _scan(pack: bytes, object_format: ObjectFormat, inflated_bytes_max: int) -> tuple[int, Parents]:
    magic, _version, count = _HEADER.unpack_from(pack)
    if magic != b"PACK":
        raise MalformedPack("no pack")

    total = 0
    at = _HEADER.size
    parents = dict[Oid, tuple[Oid, ...]]()
    for _ in range(count):
        entry = entry_at(pack, at, object_format)
        total += entry.size
        _bound(total, inflated_bytes_max)
        head, at = _inflate(pack, entry)
        if entry.base is not None:
            source, target = delta_sizes(head)
            most = max(EXPANSION_FREE_BYTES, EXPANSION_MAX * source)
            if target > most:
                raise PackRefused(
                    f"delta expands {source} bytes to {target} bytes, "
                    f"exceeding the expansion limit of {most}"
                )
            total += target
            _bound(total, inflated_bytes_max)
        elif (
            entry.kind is EntryKind.COMMIT
            and len(head) == entry.size
            and len(parents) < COMMITS_MAX
        ):
            parents |= _parents(head, object_format)
    return at, parents


def _parents(commit: bytes, object_format: ObjectFormat) -> Parents:
    """Parses a commit's parents.
    Like git, it reads only the parent lines that directly follow the tree line."""
    oid = object_format.oid_of(b"commit", commit)
    found = _PARENTS.match(commit)
    if not found:
        return {}
    # Each line has two words: "parent" and an object ID.
    words = found[1].decode().split()
    return {oid: tuple(map(Oid, words[1::2]))}


def _bound(total: int, most: int) -> None:
    if total > most:
        raise PackRefused(f"objects inflate to more than {most} bytes")


def _inflate(pack: bytes, entry: PackEntry) -> tuple[bytes, int]:
    """Inflates the entry one chunk at a time.
    Returns the first chunk and the offset of the next entry."""
    stream = zlib.decompressobj()
    rest = pack[entry.data_at :]
    head = b""
    size = 0
    while not stream.eof:
        out = stream.decompress(rest, _CHUNK_BYTES)
        rest = stream.unconsumed_tail
        head = head or out
        size += len(out)
        truncated = not (out or rest or stream.eof)
        if size > entry.size or truncated:
            raise MalformedPack("bad zlib stream")
    if size != entry.size:
        raise MalformedPack("object size does not match its header")
    return head, len(pack) - len(stream.unused_data)


# ---------------------------------------------------------------- checksums


def describe(name: str, pack: Path, index: Path) -> PackRef:
    """Returns the ``PackRef`` for files that git has just written and checked."""
    return PackRef(name, *_sha256(pack), *_sha256(index))


def describe_small(name: str, pack: bytes, index: bytes) -> PackRef:
    return PackRef(
        name,
        Digest(sha256(pack).hexdigest()),
        len(pack),
        Digest(sha256(index).hexdigest()),
        len(index),
    )


def _sha256(path: Path) -> tuple[Digest, int]:
    with path.open("rb", buffering=0) as file:
        return Digest(file_digest(file, "sha256").hexdigest()), file.tell()


def verify_small(ref: PackRef, inline: InlinePack) -> None:
    """Raises ``PackRefused``."""
    if inline.sha256 != ref.sha256:
        raise PackRefused(f"{ref.name}: the received pack is not the expected pack")
    _verify(ref, [inline.pack], [inline.index])


def verify_files(ref: PackRef, pack: Path, index: Path) -> None:
    """Verifies the checksums, reading each file once. Raises ``PackRefused``."""
    _verify(ref, _pieces(pack), _pieces(index))


@dataclass(frozen=True, slots=True)
class _Sums:
    """The values needed to verify a pack or index file.
    Both file types end with a trailer: a checksum of all earlier bytes."""

    size: int
    sha256: str
    head: bytes
    body: bytes
    """The checksum of everything before the trailer."""
    tail: bytes
    """The end of the file, with the length of two checksums.
    In an index, these are the pack's checksum and the index's own."""


def _sums(pieces: Iterable[bytes], object_format: ObjectFormat) -> _Sums:
    hash_bytes = object_format.oid_bytes
    whole = sha256()
    body = object_format.hasher()
    size = 0
    head = b""
    tail = b""
    for piece in pieces:
        whole.update(piece)
        size += len(piece)
        head = head or piece[:8]
        held = tail + piece
        body.update(held[: -2 * hash_bytes])
        tail = held[-2 * hash_bytes :]
    body.update(tail[:-hash_bytes])
    return _Sums(size, whole.hexdigest(), head, body.digest(), tail)


def _pieces(path: Path) -> Iterator[bytes]:
    with path.open("rb", buffering=0) as file:
        while piece := file.read(_CHUNK_BYTES):
            yield piece


def _verify(ref: PackRef, pack_pieces: Iterable[bytes], index_pieces: Iterable[bytes]) -> None:
    pack = _sums(pack_pieces, ref.object_format)
    index = _sums(index_pieces, ref.object_format)
    hash_bytes = ref.object_format.oid_bytes
    if pack.size != ref.size_bytes or pack.sha256 != ref.sha256:
        raise PackRefused(f"{ref.name}: checksum of the pack does not match")
    if index.size != ref.index_size_bytes or index.sha256 != ref.index_sha256:
        raise PackRefused(f"{ref.name}: checksum of the index does not match")

    trailer = pack.tail[-hash_bytes:]
    if trailer != pack.body or trailer.hex() != ref.name.removeprefix("pack-"):
        raise PackRefused(f"{ref.name}: the pack's trailer checksum does not match")
    if index.head != _INDEX_MAGIC:
        raise PackRefused(f"{ref.name}: not a version 2 index")
    if index.body != index.tail[-hash_bytes:]:
        raise PackRefused(f"{ref.name}: the index's trailer checksum does not match")
    if index.tail[:hash_bytes] != trailer:
        raise PackRefused(f"{ref.name}: the index belongs to another pack")


# ---------------------------------------------------------------- lookups


def offsets_in(index: bytes, object_format: ObjectFormat) -> dict[bytes, int]:
    """Maps binary object names to their offsets. The pack must be smaller than 2 GiB."""
    (count,) = _WORD.unpack_from(index, _NAMES_AT - _WORD.size)
    size = object_format.oid_bytes
    names = [index[at : at + size] for at in range(_NAMES_AT, _NAMES_AT + count * size, size)]
    offsets_at = _NAMES_AT + count * (size + _WORD.size)
    return dict(zip(names, struct.unpack_from(f">{count}L", index, offsets_at), strict=True))


class Pack:
    """A context manager for one pack and its index. It reads the files instead of mapping them,
    because truncating a mapped file would kill this process with SIGBUS. Every method raises
    ``MalformedPack`` for damaged data."""

    def __init__(self, base: str | Path, object_format: ObjectFormat) -> None:
        """``base`` is the path without ``.pack`` or ``.idx``."""
        self._base = base
        self._format = object_format
        self._oid_bytes = object_format.oid_bytes
        self._pack: int | None = None
        self._index = _open(base, ".idx")
        try:
            head = _exactly(self._index, 0, _NAMES_AT)
            if head[:8] != _INDEX_MAGIC:
                raise MalformedPack("not a version 2 index")
        except MalformedPack:
            self.close()
            raise
        self._before = (0, *struct.unpack_from(">256L", head, 8))
        """For each byte value, the number of object names that begin with a lower byte."""

    def __len__(self) -> int:
        return int(self._before[-1])

    def offset(self, oid: Oid) -> int | None:
        """The object's offset in the pack, or ``None``."""
        wanted = bytes.fromhex(oid)
        low = self._before[wanted[0]]
        high = self._before[wanted[0] + 1]
        while low < high:
            middle = (low + high) // 2
            name = _exactly(self._index, _NAMES_AT + middle * self._oid_bytes, self._oid_bytes)
            if name == wanted:
                return self._offset(middle)
            if name < wanted:
                low = middle + 1
            else:
                high = middle
        return None

    def names(self, first: int, end: int) -> bytes:
        """Returns the concatenated object names whose first byte is in ``range(first, end)``."""
        low = self._before[first]
        high = self._before[min(end, 256)]
        at = _NAMES_AT + low * self._oid_bytes
        return _exactly(self._index, at, (high - low) * self._oid_bytes)

    def has_delta_before_its_base(self) -> bool:
        return next(self.late_bases(), None) is not None

    def late_bases(self) -> Iterator[Oid]:
        """Yields the base of each delta that precedes its base, as only one that names it by ID
        can. Needs 4 bytes of memory for each object, and 40 more for each such delta."""
        name = struct.Struct(f"{self._oid_bytes}s")
        record = struct.Struct(f">{self._oid_bytes}sQ")
        by_first_byte = defaultdict[int, bytearray](bytearray)
        for at, base in self._ref_deltas():
            by_first_byte[base[0]] += record.pack(base, at)

        for first, records in by_first_byte.items():
            names = name.iter_unpack(self.names(first, first + 1))
            numbers = {each: number for number, (each,) in enumerate(names, self._before[first])}
            for base, at in record.iter_unpack(records):
                if base not in numbers or self._offset(numbers[base]) >= at:
                    yield Oid(base.hex())

    def _ref_deltas(self) -> Iterator[tuple[int, bytes]]:
        """Yields the offset and the base of each delta that names its base by ID.
        Reads the pack in order."""
        chunks = defaultdict[int, "array[int]"](lambda: array("I"))
        for offset in self._offsets():
            chunks[offset // _CHUNK_BYTES].append(offset % _CHUNK_BYTES)
        for number, starts in sorted(chunks.items()):
            chunk_at = number * _CHUNK_BYTES
            data = os.pread(self._data, max(starts) + _ENTRY_BYTES_MAX, chunk_at)
            if len(data) <= max(starts) + self._oid_bytes:
                raise MalformedPack("the pack is truncated")
            for start in starts:
                if (data[start] >> 4) & 7 == EntryKind.REF_DELTA:
                    base = entry_at(data, start, self._format).base
                    yield chunk_at + start, bytes.fromhex(str(base))

    def _offsets(self) -> Iterator[int]:
        offsets_at = _NAMES_AT + len(self) * (self._oid_bytes + _WORD.size)
        step = _CHUNK_BYTES // _WORD.size
        for first in range(0, len(self), step):
            count = min(step, len(self) - first)
            words = _exactly(self._index, offsets_at + first * _WORD.size, count * _WORD.size)
            for number, (offset,) in enumerate(_WORD.iter_unpack(words), first):
                yield self._offset(number) if offset & _LARGE_OFFSET else offset

    def _offset(self, number: int) -> int:
        offsets_at = _NAMES_AT + len(self) * (self._oid_bytes + _WORD.size)
        offset = self._read_number(_WORD, offsets_at, number)
        if offset & _LARGE_OFFSET:
            large_offsets_at = offsets_at + len(self) * _WORD.size
            return self._read_number(_LONG, large_offsets_at, offset ^ _LARGE_OFFSET)
        return offset

    def _read_number(self, layout: struct.Struct, table_at: int, position: int) -> int:
        packed = _exactly(self._index, table_at + position * layout.size, layout.size)
        return int(layout.unpack(packed)[0])

    def kind(self, oid: Oid) -> EntryKind | None:
        """Returns the object's type, reading only headers.
        Returns ``None`` if the object is not in this pack."""
        for entry in self._chain(self.offset(oid)):
            if entry.base is None:
                return entry.kind
        return None

    def tag_target(self, oid: Oid) -> Oid:
        """Returns the object that this tag points to.
        Raises ``MalformedPack`` if the tag is damaged or far too large."""
        line = self.content(oid).partition(b"\n")[0]
        keyword, _, target = line.partition(b" ")
        if keyword != b"object" or len(target) != self._format.oid_digits:
            raise MalformedPack("no tag")
        return Oid(target.decode("ascii"))

    def content(self, oid: Oid) -> bytes:
        """Returns the content of an object that is no larger than ``TAG_BYTES_MAX``."""
        deltas = list[bytes]()
        left = TAG_BYTES_MAX
        for entry in self._chain(self.offset(oid)):
            if entry.size > left:
                raise MalformedPack("tag too large")
            left -= entry.size
            text = self._inflated(entry)
            if entry.base is None:
                return _patched(text, deltas)
            deltas.append(text)
        raise MalformedPack("not here")

    def _chain(self, at: int | None) -> Iterator[PackEntry]:
        """Yields an entry, and then each delta base that is in this pack."""
        seen = set[int]()
        while at is not None:
            if at in seen:
                raise MalformedPack("the deltas form a cycle")
            seen.add(at)
            entry = self._entry(at)
            yield entry
            at = None if entry.base is None else self._source(entry.base)

    def _inflated(self, entry: PackEntry) -> bytes:
        stream = zlib.decompressobj()
        text = b""
        at = entry.data_at
        try:
            while not stream.eof and len(text) <= entry.size:
                piece = os.pread(self._data, _PIECE_BYTES, at)
                if not piece:
                    break
                text += stream.decompress(piece, entry.size + 1 - len(text))
                at += len(piece) - len(stream.unconsumed_tail)
        except zlib.error as error:
            raise MalformedPack("bad zlib stream") from error
        if len(text) != entry.size:
            raise MalformedPack("object size does not match its header")
        return text

    def _entry(self, at: int) -> PackEntry:
        entry = entry_at(os.pread(self._data, _ENTRY_BYTES_MAX, at), 0, self._format)
        if not isinstance(entry.base, int):
            return replace(entry, data_at=at + entry.data_at)
        if not 0 < at + entry.base < at:
            raise MalformedPack("delta base offset is out of bounds")
        return replace(entry, data_at=at + entry.data_at, base=at + entry.base)

    def _source(self, base: int | Oid) -> int | None:
        return base if isinstance(base, int) else self.offset(base)

    @property
    def _data(self) -> int:
        if self._pack is None:
            self._pack = _open(self._base, ".pack")
        return self._pack

    def close(self) -> None:
        os.close(self._index)
        if self._pack is not None:
            os.close(self._pack)

    def __enter__(self) -> Pack:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _open(base: str | Path, suffix: str) -> int:
    try:
        return os.open(f"{base}{suffix}", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError as error:
        raise MalformedPack("the pack file or its index is missing") from error


def _exactly(descriptor: int, at: int, size: int) -> bytes:
    found = os.pread(descriptor, size, at)
    if len(found) != size:
        raise MalformedPack("the pack index is truncated")
    return found


def _patched(text: bytes, deltas: list[bytes]) -> bytes:
    """Applies ``deltas`` to ``text`` in reverse order."""
    for delta in reversed(deltas):
        if delta_sizes(delta)[1] > TAG_BYTES_MAX:
            raise MalformedPack("tag too large")
        try:
            text = b"".join(apply_delta(text, delta))
        except ApplyDeltaError as error:
            raise MalformedPack("bad delta") from error
    return text
