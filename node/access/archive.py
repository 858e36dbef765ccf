"""The format of the archives, which keep old access records for the audit trail (K11).

An archive has every blob that a range of changes to ``gitquorum/access`` names, whether as an old
or as a new value. It is a large file of that repository. A tag gives its last version and its name,
and its range begins after that of an earlier archive:

    refs/tags/cluster/archive/16384-SHA256

The file is a MessagePack array of blocks. A block has the first bytes of its blobs' IDs, and the
compressed blobs. A reader hashes each blob, so a damaged archive cannot falsify a record.
"""

import re
import zlib
from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec

from node.protocol.model.change import Change
from node.protocol.model.ids import ZERO_OID, Digest, Oid, RefName
from node.protocol.model.object_format import ObjectFormat

PREFIX = "refs/tags/cluster/archive/"
BLOCK_BLOBS = 64
KEY_BYTES = 4

Wanted = Mapping[Oid, int]
"""Blobs, each with the version of a change that names it."""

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

    def holding(self, wanted: Wanted) -> dict[Digest, set[Oid]]:
        """Groups the blobs by their archives, and omits those that are not archived."""
        groups = dict[Digest, set[Oid]]()
        for oid, version in wanted.items():
            at = bisect_left(self._archives, version, key=lambda each: each.last_version)
            if at < len(self._archives):
                groups.setdefault(self._archives[at].sha256, set()).add(oid)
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
    for first in range(0, len(oids), BLOCK_BLOBS):
        some = oids[first : first + BLOCK_BLOBS]
        packed = zlib.compress(msgspec.msgpack.encode([blobs[oid] for oid in some]))
        blocks.append(Block(b"".join(map(_key, some)), packed))
    return blocks


def content_of(blocks: Sequence[Block]) -> bytes:
    return msgspec.msgpack.encode(blocks)


def blobs_in(content: bytes, oids: Collection[Oid]) -> dict[Oid, bytes]:
    """Reads blobs from an archive, and omits those that are absent or damaged."""
    wanted = set(oids)
    keys = set(map(_key, wanted))
    found = dict[Oid, bytes]()
    with suppress(msgspec.DecodeError):
        for block in msgspec.msgpack.decode(content, type=list[Block]):
            for blob in _matches(block, keys):
                oid = ObjectFormat.SHA1.oid_of(b"blob", blob)
                if oid in wanted:
                    found[oid] = blob
    return found


def _matches(block: Block, wanted: set[bytes]) -> list[bytes]:
    keys = [block.keys[at : at + KEY_BYTES] for at in range(0, len(block.keys), KEY_BYTES)]
    if wanted.isdisjoint(keys):
        return []
    try:
        blobs = msgspec.msgpack.decode(zlib.decompress(block.packed), type=list[bytes])
    except (zlib.error, msgspec.DecodeError):
        return []
    return [blob for key, blob in zip(keys, blobs, strict=False) if key in wanted]


def _key(oid: Oid) -> bytes:
    return bytes.fromhex(oid)[:KEY_BYTES]
