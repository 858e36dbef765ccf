"""An immutable mapping whose modified copies are cheap, however large it is.

It has two layers: a large dictionary that is shared between copies, and a small one with the latest
changes. It also keeps a sum of the hashes of its entries, so that two nodes can compare whole
tables at every change (K6). The sum detects damage and bugs, but does not protect against a
malicious voter.
"""

from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from hashlib import blake2b
from typing import Any, Self

SMALL_MAX = 1000
"""The two layers are merged once there are more changes than this.
A table with at most this many entries has one layer."""

MODULUS = 2**512


class Unreadable(Exception):
    """An entry of an on-disk table could not be read. This is a storage failure, not a bug."""


class Table[Key: str, Value](Mapping[Key, Value]):
    """An immutable mapping with a checksum.
    The checksum uses ``str(value)``, which must therefore show the entire value."""

    __slots__ = ("_large", "_small", "count", "sum")

    def __init__(self, entries: Mapping[Key, Value] | None = None) -> None:
        self._large = dict(entries or {})
        self._small: dict[Key, Value | None] = {}
        """The latest changes. ``None`` marks a deleted key."""
        self.count = len(self._large)
        self.sum = sum(map(entry_hash, self._large, self._large.values(), strict=True)) % MODULUS

    @property
    def digest(self) -> str:
        """Is equal for tables with equal entries."""
        return f"{self.sum:x}"

    def changed(self, changes: Mapping[Key, Value | None]) -> Self:
        """Return a copy with these changes applied. ``None`` deletes a key."""
        if not changes:
            return self
        length = self.count
        total = self.sum
        for key, new in changes.items():
            if (old := self.get(key)) is not None:
                length -= 1
                total -= entry_hash(key, old)
            if new is not None:
                length += 1
                total += entry_hash(key, new)

        twin = object.__new__(type(self))
        twin._large = self._large
        twin._small = {**self._small, **changes}
        twin.count = length
        twin.sum = total % MODULUS
        if length <= SMALL_MAX or len(twin._small) > SMALL_MAX:
            twin._large = twin._flattened()
            twin._small = {}
        return twin

    def keys_changed_since(self, earlier: Self) -> set[Key]:
        """Return the keys whose values differ from ``earlier``.
        This needs a full scan only if the layers have been merged."""
        if self._large is earlier._large:
            ours = self._small
            theirs = earlier._small
            keys = {key for key, value in ours.items() if theirs.get(key, self) is not value}
            keys = keys | (theirs.keys() - ours.keys())
            return {key for key in keys if self.get(key) != earlier.get(key)}
        before = earlier._flattened()
        after = self._flattened()
        moved = set()
        for key, value in after.items():
            old = before.get(key)
            if old is not value and old != value:
                moved.add(key)
        return moved | (before.keys() - after.keys())

    def get(self, key: Key, default: Any = None) -> Any:
        if key in self._small:
            return default if self._small[key] is None else self._small[key]
        # Avoiding ``get`` saves a call on every push.
        return self._large[key] if key in self._large else default

    def __getitem__(self, key: Key) -> Value:
        value = self._small[key] if key in self._small else self._large[key]
        if value is None:
            raise KeyError(key)
        return value

    def __contains__(self, key: Any) -> bool:
        return self._small[key] is not None if key in self._small else key in self._large

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[Key]:
        return iter(self._flattened())

    def items(self) -> ItemsView[Key, Value]:
        return self._flattened().items()

    def values(self) -> ValuesView[Value]:
        return self._flattened().values()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self.count}>"

    def _flattened(self) -> dict[Key, Value]:
        """Return all entries in one dictionary, which the caller must not modify."""
        if not self._small:
            return self._large
        whole: dict[Key, Any] = {**self._large, **self._small}
        for key, value in self._small.items():
            if value is None:
                del whole[key]
        return whole


def entry_hash(key: str, value: object) -> int:
    """Returns the hash that one entry contributes to ``Table.sum``."""
    return int.from_bytes(blake2b(f"{key} {value}".encode(errors="surrogateescape")).digest())
