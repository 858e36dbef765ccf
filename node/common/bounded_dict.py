"""Containers that evict old entries: ``BoundedDict`` limits their number, and ``LruCache`` their total size."""

from collections import OrderedDict
from typing import Generic, TypeVar

Key = TypeVar("Key")
Value = TypeVar("Value")


class BoundedDict(OrderedDict[Key, Value]):
    """Keeps the ``size_max`` most recently set entries. Threads may set entries concurrently if they use distinct keys."""

    def __init__(self, size_max: int) -> None:
        super().__init__()
        self._size_max = size_max

    def __setitem__(self, key: Key, value: Value) -> None:
        self.pop(key, None)
        super().__setitem__(key, value)
        if len(self) > self._size_max:
            self.popitem(last=False)


class LruCache(Generic[Key, Value]):
    """Evicts the least recently used entries while the total size exceeds ``size_max``, but always keeps the newest one."""

    def __init__(self, size_max: int) -> None:
        self._entries = OrderedDict[Key, tuple[Value, int]]()
        self._size, self._size_max = 0, size_max

    def get(self, key: Key) -> Value | None:
        if key not in self._entries:
            return None
        self._entries.move_to_end(key)
        return self._entries[key][0]

    def put(self, key: Key, value: Value, size: int) -> None:
        self.discard(key)
        self._entries[key] = value, size
        self._size += size
        while self._size > self._size_max and len(self._entries) > 1:
            self.discard(next(iter(self._entries)))

    def discard(self, key: Key) -> None:
        if key in self._entries:
            self._size -= self._entries.pop(key)[1]

    def clear(self) -> None:
        self._entries.clear()
        self._size = 0
