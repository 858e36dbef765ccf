"""The locks that a push was checked against, which its coordinator compares with its own (L11).

At first a push names all locks, because that costs nothing. A client that locks many files in a row
would then outdate every check. So after one rejection, the push names only the locks on the paths
that it changes. Paths are hashed into a fixed number of slots, which bounds the request's size. A
lock on another path in the same slot only causes a further check.
"""

from collections.abc import Collection
from dataclasses import dataclass
from zlib import crc32

from node.protocol.model.lfs import Lock
from node.protocol.model.lock_paths import folded
from node.protocol.model.table import Table

SLOTS = 16_384


@dataclass(frozen=True, slots=True)
class JudgedLocks:
    """A digest of the locks that can affect a push."""

    digest: str
    slots: tuple[int, ...] | None = None
    """The slots of the paths that the push changes, or ``None`` if every lock counts."""

    @classmethod
    def of(cls, locks: Table[str, Lock], slots: Collection[int] | None = None) -> JudgedLocks:
        if slots is None:
            return cls(locks.digest)
        wanted = set(slots)
        relevant = {path: lock for path, lock in locks.items() if slot_of(path) in wanted}
        return cls(Table(relevant).digest, tuple(sorted(wanted)))

    def is_outdated_by(self, locks: Table[str, Lock]) -> bool:
        return self.digest != JudgedLocks.of(locks, self.slots).digest


def slot_of(path: str) -> int:
    """All spellings of a path have the same slot (L10)."""
    return crc32(folded(path).encode("utf-8", "surrogatepass")) % SLOTS
