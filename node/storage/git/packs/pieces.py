"""Blocking git queries that are used to split a garbage collection (K3), or a transfer between two
repositories, into pieces.

Object names are streamed to and from git, so a node's memory does not grow with the number of
objects.
"""

import struct
from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import IO

from node.common.ports.packing import NextPiece
from node.protocol.model.ids import Oid
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import Pack
from node.storage.git.packs.scratch_repository import ScratchRepository
from node.storage.git.receive.index_pack import name_alternate

SAMPLES_MAX = 1024
"""The maximum number of commits sampled as places to split a transfer.
They are spread evenly over the unsent history."""


def unreachable_in(scratch: ScratchRepository, base: str, roots: Collection[Oid]) -> int:
    """Returns a positive number if any object in the pack is unreachable from ``roots``, and 0
    otherwise. Raises ``PackRefused`` if a reachable object is missing from the scratch
    repository."""

    def count(tips: Iterable[str]) -> int:
        arguments = ["rev-list", "--objects", "--count", "--stdin"]
        counted = scratch.read(arguments, lambda output: output.read(), tips)
        return int(counted or 0)

    names = (
        name.hex() for first in range(256) for (name,) in _names(base, first, scratch.object_format)
    )
    return count(chain(roots, names)) - count(roots)


def overlaps(base: str, others: Sequence[str], object_format: ObjectFormat) -> bool:
    """Whether this pack shares an object with any of the other packs."""
    for first in range(256):
        own = set(_names(base, first, object_format))
        if any(not own.isdisjoint(_names(other, first, object_format)) for other in others):
            return True
    return False


def _names(base: str, first: int, object_format: ObjectFormat) -> Iterator[tuple[bytes]]:
    """Returns the names of the pack's objects that begin with the given byte."""
    with Pack(base, object_format) as pack:
        return struct.iter_unpack(f"{object_format.oid_bytes}s", pack.names(first, first + 1))


def next_piece(
    scratch: ScratchRepository,
    source: Path,
    target: Path,
    tips: Collection[Oid],
    known: Collection[Oid],
    bytes_max: int,
) -> NextPiece:
    """Implements ``Repacker.next_piece``.
    Assumes that a repository has every object that is reachable from its commits."""
    scratch.borrow(source)
    alternates = scratch.folder / "info" / "alternates"
    held = set[Oid]()
    of_source = alternates.read_bytes()
    name_alternate(str(scratch.folder), target)
    of_target = alternates.read_bytes()

    def revisions(wanted: Iterable[Oid]) -> Iterator[str]:
        return chain(wanted, (f"^{oid}" for oid in chain(known, held)))

    def size(*wanted: Oid) -> int:
        return scratch.disk_usage(revisions(wanted))

    while True:
        alternates.write_bytes(of_source + of_target)
        left_bytes = size(*tips)
        if left_bytes <= bytes_max:
            return NextPiece(None, held, left_bytes)
        commits = scratch.read(
            ["rev-list", "--topo-order", "--reverse", "--stdin"], sampled, revisions(tips)
        )
        alternates.write_bytes(of_target)
        present = set(scratch.present(commits))
        if not present:
            break
        held |= present

    alternates.write_bytes(of_source + of_target)
    if len(commits) < 2:
        return NextPiece(None, held, left_bytes)
    last_that_fits = bisect_right(commits, bytes_max, key=size) - 1
    return NextPiece(commits[max(last_that_fits, 0)], held, left_bytes)


def sampled(output: IO[bytes]) -> list[Oid]:
    """Returns evenly spaced lines of the output, beginning with the first line."""
    samples = list[Oid]()
    stride = 1
    for number, line in enumerate(output):
        if number % stride == 0:
            samples.append(Oid(line.decode("ascii").strip()))
        if len(samples) > SAMPLES_MAX:
            samples = samples[::2]
            stride = 2 * stride
    return samples
