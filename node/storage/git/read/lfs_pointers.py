"""Finds the pointers to large files in packs (L4, L5). Blocking."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from io import BytesIO
from itertools import batched
from typing import IO

from node.common.ports.errors import PackRefused
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.lfs import SIZES, file_named_by
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.scratch_repository import ScratchRepository
from node.storage.git.read.blobs import blobs_of

BLOBS_AT_ONCE = 10_000


def in_tiny(pack: bytes, object_format: ObjectFormat) -> dict[Oid, Digest] | None:
    """Finds the pointers without starting git.
    Returns ``None`` if the pack is too large for that."""
    blobs = blobs_of(pack, object_format)
    if blobs is None:
        return None
    return {oid: file for oid, content in blobs.items() if (file := file_named_by(content))}


def in_scratch_packs(scratch: ScratchRepository) -> dict[Oid, Digest]:
    """Finds the pointers in all packs of the scratch repository, including unreachable pointers."""
    listing = ["cat-file", "--batch-all-objects", "--unordered", "--buffer", "--batch-check"]
    return _pointers(scratch, scratch.read(listing, _small_blobs))


def among(scratch: ScratchRepository, oids: Iterator[str]) -> dict[Oid, Digest]:
    """Finds the pointers among these objects."""
    found = dict[Oid, Digest]()
    for batch in batched(oids, BLOBS_AT_ONCE, strict=False):
        listing = scratch.output(["cat-file", "--buffer", "--batch-check"], batch)
        found |= _pointers(scratch, _small_blobs(BytesIO(listing)))
    return found


def _pointers(scratch: ScratchRepository, small: Sequence[Oid]) -> dict[Oid, Digest]:
    found = dict[Oid, Digest]()
    for oids in batched(small, BLOBS_AT_ONCE, strict=False):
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
