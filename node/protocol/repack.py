"""Chooses the packs to repack into one (K1). Safety does not depend on the choice, because a quorum
verifies the result (K2).

A pack is chosen if it is tiny, or less than twice as large as all smaller packs together. Each byte
is thus rewritten only a few times. Size alone would trigger a rewrite of the whole history too
early, because pushed packs are ten times as large as repacked ones. A pack is therefore skipped if
it has ``OBJECTS_FACTOR`` times as many objects as all smaller packs together.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from node.protocol.messages import TINY_PACK_BYTES_MAX
from node.protocol.model.change import REPLACED_MAX, PackRef
from node.protocol.model.object_format import ObjectFormat

FACTOR = 2
OBJECTS_FACTOR = 4
CROWDED_PACKS = REPLACED_MAX // 2
"""This many packs force a repack, whatever their sizes.
Garbage collection, forks and snapshots allow only twice as many."""
PIECE_BYTES = 512 * 1024**2
"""A larger garbage collection or outpost backlog is split into pieces of about this size. An
interruption loses at most one piece."""

_INDEX_HEAD_BYTES = 1032
_ENTRY_BYTES = 8
"""The size of an index entry's CRC and offset.
An index also stores each object ID, and ends with two checksums."""


@dataclass(frozen=True, slots=True)
class Thresholds:
    """The settings that control repacking. ``Config`` documents each field."""

    packs: int
    small_bytes: int
    quiet_packs: int
    bytes_max: int
    """The maximum number of bytes in one repack."""


def chosen(packs: Iterable[PackRef], thresholds: Thresholds, *, quiet: bool) -> tuple[PackRef, ...]:
    """Return the packs to repack, smallest first: at least two, or none.
    ``quiet`` means that the repository is idle."""
    ordered = sorted(packs, key=lambda pack: (size_of(pack), pack.name))
    within = 0  # how many packs fit into one repack
    count = 0  # how many of those are worth rewriting
    total = 0
    objects = 0
    small_bytes = 0
    for pack in ordered[:REPLACED_MAX]:
        size = size_of(pack)
        if total + size > thresholds.bytes_max:
            break
        within += 1
        if size <= TINY_PACK_BYTES_MAX:
            small_bytes += size
            count = within
        elif size < FACTOR * total and _objects_in(pack) < OBJECTS_FACTOR * objects:
            count = within
        total += size
        objects += _objects_in(pack)

    if len(ordered) >= CROWDED_PACKS and within > 1:
        return tuple(ordered[: count if count > 1 else within])
    due = within >= thresholds.packs or small_bytes >= thresholds.small_bytes
    due = due or (quiet and len(ordered) > thresholds.quiet_packs)
    return tuple(ordered[:count]) if due and count > 1 else ()


def in_groups(packs: Iterable[PackRef]) -> list[list[PackRef]]:
    """Splits the packs, in their order, into groups of at most ``PIECE_BYTES``.
    A larger pack is a group of its own."""
    groups: list[list[PackRef]] = []
    total = 0
    for pack in packs:
        total += size_of(pack)
        if not groups or total > PIECE_BYTES:
            groups.append([])
            total = size_of(pack)
        groups[-1].append(pack)
    return groups


def is_empty(pack: PackRef) -> bool:
    """Whether the pack has no objects, only the 12-byte header and the checksum.
    The checksum is also in the pack's name."""
    return pack.size_bytes == 12 + len(pack.name.removeprefix("pack-")) // 2


def _objects_in(pack: PackRef) -> int:
    oid_bytes = pack.object_format.oid_bytes
    entries_bytes = pack.index_size_bytes - _INDEX_HEAD_BYTES - 2 * oid_bytes
    return max(entries_bytes // index_entry_bytes(pack.object_format), 1)


def index_entry_bytes(object_format: ObjectFormat) -> int:
    """Returns the size of one object's entry in a pack index."""
    return object_format.oid_bytes + _ENTRY_BYTES


def size_of(pack: PackRef) -> int:
    return pack.size_bytes + pack.index_size_bytes
