"""Reads the objects of a very small pack in memory (gitformat-pack(5)). Only git judges them.

Its work is bounded, because it runs on the event loop (G3). If this module cannot read a pack, the
caller falls back to git.
"""

import re
import zlib
from collections.abc import Iterator
from typing import NamedTuple

from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import (
    EntryKind,
    MalformedPack,
    PackEntry,
    delta_sizes,
    entry_at,
)

OBJECTS_MAX = 64
BYTES_MAX = 128 * 1024
"""The limit on the size of the pack, and on the total inflated size of its objects and deltas."""
INSTRUCTIONS_MAX = 1024
"""The limit on the total number of delta instructions."""

_WORDS = {
    EntryKind.COMMIT: b"commit",
    EntryKind.TREE: b"tree",
    EntryKind.BLOB: b"blob",
    EntryKind.TAG: b"tag",
}
BEGINNING = b"PACK\0\0\0\2"
_GITLINK = b"160000 "
_HEADER_LINK = re.compile(rb"^(?:tree|parent|object) ([0-9a-fA-F]+)$", re.MULTILINE)


class Object(NamedTuple):
    kind: EntryKind
    content: bytes


class SmallPack:
    """A parsed pack. ``objects`` maps binary object names to objects.

    Raises:
        MalformedPack: the data is not a pack, is too large, contains an object twice, or has a
            delta before its source.
    """

    def __init__(self, pack: bytes, object_format: ObjectFormat, *, scale: int = 1) -> None:
        """A caller in a thread may multiply all limits by ``scale``."""
        if len(pack) > scale * BYTES_MAX:
            raise MalformedPack("too large")
        self._format = object_format
        self.objects: dict[bytes, Object] = {}
        body = pack[: -object_format.oid_bytes]
        self._body = body
        self._left = scale * BYTES_MAX
        self.names: dict[int, bytes] = {}
        """Object names by offset."""

        count = int.from_bytes(body[8:12], "big")
        if (
            not body.startswith(BEGINNING)
            or not 0 < count <= scale * OBJECTS_MAX
            or object_format.hasher(body).digest() != pack[len(body) :]
        ):
            raise MalformedPack("not a valid small pack")

        at = 12
        deltas = []
        for _ in range(count):
            entry = entry_at(body, at, object_format)
            content, end = self._inflate(entry)
            if entry.base is None:
                self._add(at, Object(entry.kind, content))
            else:
                deltas.append((at, entry.base, content))
            at = end
        if at != len(body):
            raise MalformedPack("pack has junk at the end")

        steps = iter(range(scale * INSTRUCTIONS_MAX))
        for at, base, delta in deltas:
            source = self._source(at, base)
            _, result_size = delta_sizes(delta)
            self._spend(result_size)
            content = _patched(source.content, delta, steps)
            self._add(at, Object(source.kind, content))

    def _inflate(self, entry: PackEntry) -> tuple[bytes, int]:
        """Returns the content of an entry, and the offset of the next entry."""
        self._spend(entry.size)
        stream = zlib.decompressobj()
        try:
            content = stream.decompress(memoryview(self._body)[entry.data_at :], entry.size + 1)
        except zlib.error as error:
            raise MalformedPack("bad zlib stream") from error
        if not stream.eof or len(content) != entry.size:
            raise MalformedPack("object size does not match its header")
        return content, len(self._body) - len(stream.unused_data)

    def _source(self, at: int, base: int | str) -> Object:
        if isinstance(base, int):
            if base >= at or base not in self.names:
                raise MalformedPack("invalid delta base offset")
            return self.objects[self.names[base]]
        source = self.objects.get(bytes.fromhex(base))
        if source is None:
            raise MalformedPack("unresolved delta")
        return source

    def _add(self, at: int, found: Object) -> None:
        name = bytes.fromhex(self._format.oid_of(_WORDS[found.kind], found.content))
        if name in self.objects:
            raise MalformedPack("an object appears twice")
        self.objects[name] = found
        self.names[at] = name

    def _spend(self, size: int) -> None:
        self._left -= size
        if self._left < 0:
            raise MalformedPack("too large")


def links_of(found: Object, object_format: ObjectFormat) -> Iterator[bytes]:
    """Yields the names of the objects that this one refers to. Raises ``ValueError``."""
    kind, content = found
    if kind in (EntryKind.COMMIT, EntryKind.TAG):
        header, _, _ = content.partition(b"\n\n")
        yield from (bytes.fromhex(oid.decode()) for oid in _HEADER_LINK.findall(header))
    at = 0
    while kind is EntryKind.TREE and at < len(content):
        oid_at = content.index(b"\0", at) + 1
        end = oid_at + object_format.oid_bytes
        if not content.startswith(_GITLINK, at):
            yield content[oid_at:end]
        at = end


def _patched(source: bytes, delta: bytes, steps: Iterator[int]) -> bytes:
    """Applies a delta like ``patch-delta.c``. Size fields may have three bytes at most.
    ``steps`` limits the instructions."""
    source_size, size = delta_sizes(delta)
    at = 0
    for _ in range(2):
        begin = at
        while delta[at] & 128:
            at += 1
        at += 1
        if at - begin > 3:
            raise MalformedPack("bad delta")

    made = bytearray()
    try:
        for _ in steps:
            instruction = delta[at]
            at += 1
            if instruction & 128:
                # Copy from the source. Each bit announces one byte of the offset or the length.
                numbers = 0
                for place in range(7):
                    if (instruction >> place) & 1:
                        numbers |= delta[at] << (8 * place)
                        at += 1
                begin = numbers & 0xFFFFFFFF
                length = (numbers >> 32) or 0x10000
                piece = source[begin : begin + length]
            else:
                # Insert the bytes that follow the instruction.
                length = instruction
                piece = delta[at : at + length]
                at += length
            made += piece
            if not length or len(piece) != length or len(made) > size:
                break
            if at == len(delta) and len(made) == size and source_size == len(source):
                return bytes(made)
    except IndexError as error:
        raise MalformedPack("bad delta") from error
    raise MalformedPack("bad delta")
