"""A cache that threads can share. The caches of ``cachetools`` have no lock."""

import copy
import threading
from collections.abc import Iterable
from operator import itemgetter

import cachetools


class LruCache[Key, Value]:
    """Evicts the least recently used entries while the total size exceeds ``size_max``, but always
    keeps the newest one."""

    def __init__(self, size_max: int) -> None:
        self._entries = cachetools.LRUCache[Key, tuple[Value, int]](size_max, itemgetter(1))
        self._size_max = size_max
        self._lock = threading.Lock()

    def get(self, key: Key) -> Value | None:
        with self._lock:
            entry = self._entries.get(key)
        return None if entry is None else entry[0]

    def put(self, key: Key, value: Value, size: int = 1) -> Value:
        """Adds an entry, and returns ``value``."""
        with self._lock:
            self._entries[key] = value, min(size, self._size_max)
        return value

    def discard(self, key: Key) -> None:
        with self._lock:
            self._entries.pop(key, None)

    def clear(self) -> None:
        with self._lock:
            self._entries.clear()

    def without(self, keys: Iterable[Key]) -> LruCache[Key, Value]:
        """Returns an independent copy that lacks these keys."""
        other = LruCache[Key, Value](self._size_max)
        with self._lock:
            other._entries = copy.copy(self._entries)
        for key in keys:
            other.discard(key)
        return other
