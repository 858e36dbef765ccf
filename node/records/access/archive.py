"""The format of the archives, which keep old access records for the audit trail (K11).

An archive has every blob that a range of changes to ``gitquorum/access`` names, whether as an old
or as a new value. It is a large file of that repository. A tag gives its last version and its name,
and its range begins after that of an earlier archive:

    refs/tags/cluster/archive/16384-SHA256

The file is a MessagePack array of blocks. A block has the first bytes of its blobs' IDs, and the
compressed blobs. A reader hashes each blob, so a damaged archive cannot falsify a record.

A range can have further archives with what was saved from a damaged one. A tag whose file is not
listed names an archive whose loss was accepted (``archives/repair.py``).
"""

import re
import zlib
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import batched, chain
from typing import NamedTuple

import msgspec

from node.protocol.model.change import Change
from node.protocol.model.ids import ZERO_OID, Digest, Oid, RefName
from node.protocol.model.object_format import ObjectFormat
from node.records.access.records import RECORD_BYTES_MAX

PREFIX = "refs/tags/cluster/archive/"
BLOCK_BLOBS = 64
KEY_BYTES = 4
STEP_BYTES = 64
"""A damaged block is decompressed in such steps. The step that reaches the damage is lost."""

Wanted = Mapping[Oid, int]
"""Blobs, each with the version of a change that names it."""

_ZLIB_HEADER = re.compile(b"\x78\x9c")
_LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4}
"""The size of the length that follows each of MessagePack's markers of a byte string."""
_TAG = re.compile(rf"{PREFIX}([0-9]+)-([0-9a-f]{{64}})")


class Archive(NamedTuple):
    last_version: int
    sha256: Digest

    @property
    def tag(self) -> RefName:
        return RefName(f"{PREFIX}{self.last_version}-{self.sha256}")


class Archives:
    """The archives that some refs name."""

    def __init__(self, refs: Iterable[str]) -> None:
        tags = filter(None, map(_TAG.fullmatch, refs))
        self._archives = sorted(Archive(int(tag[1]), Digest(tag[2])) for tag in tags)

    @property
    def last_version(self) -> int:
        return self._archives[-1].last_version if self._archives else 0

    def __iter__(self) -> Iterator[Archive]:
        return iter(self._archives)

    def names_at(self, version: int) -> tuple[Digest, ...]:
        """Returns the archives of the range that contains this version."""
        first = self._first_from(version)
        if first == len(self._archives):
            return ()
        stop = self._first_from(self._archives[first].last_version + 1)
        return tuple(each.sha256 for each in self._archives[first:stop])

    def version_before(self, archive: Archive) -> int:
        """Returns the last version of the previous range, or 0."""
        first = self._first_from(archive.last_version)
        return self._archives[first - 1].last_version if first else 0

    def _first_from(self, version: int) -> int:
        return bisect_left(self._archives, version, key=lambda each: each.last_version)

    def holding(self, wanted: Wanted) -> dict[tuple[Digest, ...], set[Oid]]:
        """Groups the blobs by the archives of their range, and omits those that have none."""
        groups = dict[tuple[Digest, ...], set[Oid]]()
        for oid, version in wanted.items():
            if names := self.names_at(version):
                groups.setdefault(names, set()).add(oid)
        return groups


def tags_by_blob(change: Change) -> dict[Oid, RefName]:
    """Returns the blobs that a change names, each with one of its tags."""
    updates = (update for request in change.requests for update in request.updates)
    return {oid: each.ref for each in updates for oid in (each.old, each.new) if oid != ZERO_OID}


class Block(NamedTuple):
    keys: bytes
    packed: bytes


def blocks_of(oids: Sequence[Oid], blobs: Mapping[Oid, bytes]) -> list[Block]:
    """Compresses the blobs in the order of ``oids``, in which similar ones should be adjacent."""
    blocks = []
    for some in batched(oids, BLOCK_BLOBS, strict=False):
        packed = zlib.compress(msgspec.msgpack.encode([blobs[oid] for oid in some]))
        blocks.append(Block(b"".join(map(_key, some)), packed))
    return blocks


def content_of(blocks: Sequence[Block]) -> bytes:
    return msgspec.msgpack.encode(blocks)


def blobs_in(contents: Iterable[bytes], oids: Collection[Oid]) -> dict[Oid, bytes]:
    """Reads blobs from some copies of archives, and omits those that are absent or damaged."""
    wanted = set(oids)
    found = dict[Oid, bytes]()
    for content in contents:
        for blob in chain(_indexed(content, wanted), _scanned(content)) if wanted else ():
            oid = ObjectFormat.SHA1.oid_of(b"blob", blob)
            if oid in wanted:
                found[oid] = blob
                wanted.remove(oid)
            if not wanted:
                break
    return found


def _indexed(content: bytes, oids: Collection[Oid]) -> Iterator[bytes]:
    """Yields the blobs whose keys match."""
    keys = set(map(_key, oids))
    with suppress(msgspec.DecodeError):
        for block in msgspec.msgpack.decode(content, type=list[Block]):
            yield from _matches(block, keys)


def _scanned(content: bytes) -> Iterator[bytes]:
    """Yields all that may be a blob. It relies on neither the keys nor the lengths of the blocks,
    so that damage costs at most the rest of one block."""
    for header in _ZLIB_HEADER.finditer(content):
        inflater = zlib.decompressobj(-zlib.MAX_WBITS)
        array = bytearray()
        with suppress(zlib.error):
            for at in range(header.end(), len(content), STEP_BYTES):
                array += inflater.decompress(content[at : at + STEP_BYTES])
                if inflater.eof or len(array) > 2 * BLOCK_BLOBS * RECORD_BYTES_MAX:
                    break
        yield from _byte_strings(bytes(array))


def _byte_strings(array: bytes) -> Iterator[bytes]:
    """Decodes as much as possible of a MessagePack array, which may be cut off."""
    at = 3 if array.startswith(b"\xdc") else 1  # an array of 16 or more has a longer header
    while at < len(array) and array[at] in _LENGTH_BYTES:
        start = at + 1 + _LENGTH_BYTES[array[at]]
        at = start + int.from_bytes(array[at + 1 : start])
        yield array[start:at]


def _matches(block: Block, wanted: set[bytes]) -> list[bytes]:
    keys = [block.keys[at : at + KEY_BYTES] for at in range(0, len(block.keys), KEY_BYTES)]
    if wanted.isdisjoint(keys):
        return []
    try:
        blobs = msgspec.msgpack.decode(zlib.decompress(block.packed), type=list[bytes])
    except zlib.error, msgspec.DecodeError:
        return []
    return [blob for key, blob in zip(keys, blobs, strict=False) if key in wanted]


def _key(oid: Oid) -> bytes:
    return bytes.fromhex(oid)[:KEY_BYTES]
