"""Which packs of a repository are repacked into one (K1). Never a safety rule: any choice is right, K2 sees to that.

All small packs are repacked, and each pack that is less than twice as large as all smaller ones together, so a byte is written
again a few times in its life. Pushed packs shrink to a tenth when they are repacked, so their bytes alone would draw in a whole
history too early: a pack also stays if it has ``OBJECTS_FACTOR`` times as many objects as all smaller ones.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from node.protocol.change import REPLACED_MAX, PackRef
from node.protocol.messages import INLINE_PACK_BYTES_MAX

FACTOR = 2
OBJECTS_FACTOR = 4

_INDEX_BYTES, _INDEX_BYTES_EACH = 1072, 28


@dataclass(frozen=True, slots=True)
class Thresholds:
    """``Config`` documents each field."""

    packs: int
    small_bytes: int
    quiet_packs: int
    bytes_max: int
    """No more is repacked at once."""


def chosen(packs: Iterable[PackRef], thresholds: Thresholds, *, quiet: bool) -> tuple[PackRef, ...]:
    """At least two packs, the smallest first; or none. ``quiet``: the repository has not changed for a while."""
    ordered = sorted(packs, key=lambda pack: (size_of(pack), pack.name))
    within = count = total = objects = small_bytes = 0
    for pack in ordered[:REPLACED_MAX]:
        size = size_of(pack)
        if total + size > thresholds.bytes_max:
            break
        within += 1
        if size <= INLINE_PACK_BYTES_MAX:
            small_bytes += size
        if size <= INLINE_PACK_BYTES_MAX or (size < FACTOR * total and _objects_in(pack) < OBJECTS_FACTOR * objects):
            count = within
        total += size
        objects += _objects_in(pack)
    due = within >= thresholds.packs or small_bytes >= thresholds.small_bytes
    due = due or (quiet and len(ordered) > thresholds.quiet_packs)
    return tuple(ordered[:count]) if due and count > 1 else ()


def _objects_in(pack: PackRef) -> int:
    return max((pack.index_size_bytes - _INDEX_BYTES) // _INDEX_BYTES_EACH, 1)


def size_of(pack: PackRef) -> int:
    """With its index."""
    return pack.size_bytes + pack.index_size_bytes
