"""Containers that evict old entries: ``BoundedDict`` limits their number, and ``LruCache`` their
total size."""

import threading
from collections import OrderedDict
from collections.abc import Iterable
from typing import Generic, TypeVar

Key = TypeVar("Key")
Value = TypeVar("Value")


class BoundedDict(OrderedDict[Key, Value]):
    """Keeps the ``size_max`` most recently set entries.
    Threads may set entries concurrently if they use distinct keys."""

    def __init__(self, size_max: int) -> None:
        super().__init__()
        self._size_max = size_max

    def __setitem__(self, key: Key, value: Value) -> None:
        self.pop(key, None)
        super().__setitem__(key, value)
        if len(self) > self._size_max:
            self.popitem(last=False)


class LruCache(Generic[Key, Value]):
    """Evicts the least recently used entries while the total size exceeds ``size_max``, but always
    keeps the newest one. Any thread may use the cache."""

    def __init__(self, size_max: int) -> None:
        self._entries: dict[Key, tuple[Value, int]] = {}
        """The least recently used entry comes first.
        A plain dictionary is much cheaper to copy than an ``OrderedDict``."""
        self._size = 0
        self._size_max = size_max
        self._lock = threading.Lock()

    def get(self, key: Key) -> Value | None:
        with self._lock:
            entry = self._entries.pop(key, None)
            if entry is None:
                return None
            self._entries[key] = entry
            return entry[0]

    def put(self, key: Key, value: Value, size: int = 1) -> Value:
        """Adds an entry, and returns ``value``."""
        with self._lock:
            self._remove(key)
            self._entries[key] = value, size
            self._size += size
            while self._size > self._size_max and len(self._entries) > 1:
                self._remove(next(iter(self._entries)))
        return value

    def discard(self, key: Key) -> None:
        with self._lock:
            self._remove(key)

    def clear(self) -> None:
        with self._lock:
            self._entries = {}
            self._size = 0

    def without(self, keys: Iterable[Key]) -> "LruCache[Key, Value]":
        """Returns an independent copy that lacks these keys."""
        copy = LruCache[Key, Value](self._size_max)
        with self._lock:
            copy._entries = self._entries.copy()
            copy._size = self._size
        for key in keys:
            copy._remove(key)
        return copy

    def _remove(self, key: Key) -> None:
        entry = self._entries.pop(key, None)
        if entry is not None:
            self._size -= entry[1]
