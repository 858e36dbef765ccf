"""Finds the pointers to large files in packs (L4, L5). Blocking."""

import zlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from io import BytesIO
from itertools import islice
from pathlib import Path
from typing import IO

from node.ports.errors import PackRefused
from node.protocol.messages import InlinePack
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.lfs import SIZES, file_named_by
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import EntryKind, MalformedPack, offsets_in
from node.storage.git.packs.scratch_repository import ScratchRepository
from node.storage.git.receive.small_pack import SmallPack

BLOBS_AT_ONCE = 10_000
SCANNED_BYTES_MAX = 8 * 1024**2
"""``has_whole_pointer`` takes a pack below this size. For a larger one, the cost of starting git is
negligible."""

_MORE = 0x80
"""This bit says that an entry's header has another byte."""
_LONG_BLOB = (_MORE >> 4) | EntryKind.BLOB
"""The upper half of a header's first byte, for a blob of 16 bytes or more."""
_DEFLATED_BYTES_MAX = 2 * SIZES.stop


def in_tiny(pack: bytes, object_format: ObjectFormat) -> dict[Oid, Digest] | None:
    """Finds the pointers without starting git.
    Returns ``None`` if the pack is too large for that."""
    try:
        objects = SmallPack(pack, object_format).objects
    except MalformedPack:
        return None

    pointers = {}
    for name, found in objects.items():
        if found.kind is EntryKind.BLOB:
            file = file_named_by(found.content)
            if file:
                pointers[Oid(name.hex())] = file
    return pointers


def has_whole_pointer(source: InlinePack | Path, object_format: ObjectFormat) -> bool:
    """Whether a pack that git has accepted has a pointer that is not a delta. ``source`` is the
    pack, or its path without a suffix.

    This runs for ordinary pushes, so it inflates only the blobs that have a pointer's size. git
    makes a pointer a delta only of a blob that has nearly all of its text. That is another pointer,
    or a file that quotes this one, and only in the second case is the pointer missed.
    """
    if isinstance(source, InlinePack):
        pack = source.pack
        index = source.index
    else:
        pack = Path(f"{source}.pack").read_bytes()
        index = Path(f"{source}.idx").read_bytes()

    for at in offsets_in(index, object_format):
        if pack[at] >> 4 != _LONG_BLOB or pack[at + 1] & _MORE:
            continue
        size = (pack[at + 1] << 4) | (pack[at] & 15)
        if size in SIZES:
            deflated = pack[at + 2 : at + _DEFLATED_BYTES_MAX]
            if file_named_by(zlib.decompressobj().decompress(deflated)):
                return True
    return False


def in_scratch_packs(scratch: ScratchRepository) -> dict[Oid, Digest]:
    """Finds the pointers in all packs of the scratch repository, including unreachable pointers."""
    listing = ["cat-file", "--batch-all-objects", "--unordered", "--buffer", "--batch-check"]
    return _pointers(scratch, scratch.read(listing, _small_blobs))


def among(scratch: ScratchRepository, oids: Iterator[str]) -> dict[Oid, Digest]:
    """Finds the pointers among these objects."""
    found = dict[Oid, Digest]()
    while batch := list(islice(oids, BLOBS_AT_ONCE)):
        listing = scratch.output(["cat-file", "--buffer", "--batch-check"], batch)
        found |= _pointers(scratch, _small_blobs(BytesIO(listing)))
    return found


def _pointers(scratch: ScratchRepository, small: Sequence[Oid]) -> dict[Oid, Digest]:
    found = dict[Oid, Digest]()
    for first in range(0, len(small), BLOBS_AT_ONCE):
        oids = small[first : first + BLOBS_AT_ONCE]
        output = scratch.output(["cat-file", "--buffer", "--batch=%(objectsize)"], oids)
        for oid, blob in zip(oids, _contents(output), strict=True):
            if file := file_named_by(blob):
                found[oid] = file
    return found


def reachable(
    scratch: ScratchRepository, pointers: Mapping[Oid, Digest], roots: Collection[Oid]
) -> set[Digest]:
    """Returns the files of those ``pointers`` that are reachable from ``roots``."""

    def select(listing: IO[bytes]) -> set[Digest]:
        oids = (Oid(line.decode().strip()) for line in listing)
        return {pointers[oid] for oid in oids if oid in pointers}

    if not pointers:
        return set()
    return scratch.read(["rev-list", "--objects", "--no-object-names", "--stdin"], select, roots)


def _small_blobs(listing: IO[bytes]) -> list[Oid]:
    small = []
    for line in listing:
        oid, kind, *size = line.split()
        if not size:
            raise PackRefused(f"object {oid.decode()} is missing")
        if kind == b"blob" and int(size[0]) in SIZES:
            small.append(Oid(oid.decode()))
    return small


def _contents(output: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(output):
        start = output.index(b"\n", at) + 1
        size = output[at : start - 1]
        if not size.isdigit():
            raise PackRefused(f"object {size.decode()}")
        at = start + int(size) + 1
        yield output[start : at - 1]
