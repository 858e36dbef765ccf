"""A cache that is bounded by the total size of its entries, and whose hits cost one dictionary lookup."""

from collections.abc import Iterable
from typing import Generic, TypeVar

Key = TypeVar("Key")
Value = TypeVar("Value")


class Recent(Generic[Key, Value]):
    """Keeps two generations of entries. When the newer one is full, the older one is dropped, except for the entries that were
    used meanwhile. Any thread may use the cache: a race can only lose an entry."""

    __slots__ = ("_newer", "_older", "_size", "_size_max")

    def __init__(self, size_max: int) -> None:
        self._newer: dict[Key, tuple[Value, int]] = {}
        self._older: dict[Key, tuple[Value, int]] = {}
        self._size, self._size_max = 0, size_max // 2

    def get(self, key: Key) -> Value | None:
        if (found := self._newer.get(key)) is None:
            if (found := self._older.get(key)) is None:
                return None
            self.put(key, *found)
        return found[0]

    def put(self, key: Key, value: Value, size: int = 1) -> Value:
        """Adds an entry, and returns ``value``."""
        if self._size + size > self._size_max:
            self._older, self._newer, self._size = self._newer, {}, 0
        self._newer[key] = value, size
        self._size += size
        return value

    def without(self, keys: Iterable[Key]) -> "Recent[Key, Value]":
        """Returns an independent copy that lacks these keys."""
        twin = Recent[Key, Value](2 * self._size_max)
        twin._newer, twin._older, twin._size = self._newer.copy(), self._older.copy(), self._size
        for key in keys:
            twin._newer.pop(key, None)
            twin._older.pop(key, None)
        return twin
