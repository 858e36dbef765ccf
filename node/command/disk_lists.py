"""Builds a ``Lists`` object in a temporary file. Used by commands that read ``gitquorum/access`` outside a running node."""

from collections.abc import Callable, Collection, Iterable, Mapping
from itertools import islice
from typing import Any, Self

from node.catalog.repositories import Entry, Lists
from node.command.disk_map import DiskMap
from node.protocol.model.ids import Oid, RefName

PAGE = 5000

ReadBlobs = Callable[[Collection[Oid]], Mapping[Oid, bytes]]


def lists_of(tags: Iterable[tuple[RefName, Oid]], read: ReadBlobs) -> Lists:
    """Reads the blobs one page at a time. A tag is skipped if the ``read`` callback does not return its blob."""
    lists, rest = Lists(_Entries(Entry)), iter(tags)
    while page := dict(islice(rest, PAGE)):
        blobs = read(set(page.values()))
        lists = lists.updated({tag: blobs[oid] for tag, oid in page.items() if oid in blobs})
    return lists


class _Entries(DiskMap[str, Entry]):
    def get(self, key: str, default: Any = None) -> Any:
        return super().get(key, default)

    def changed(self, changes: Mapping[str, Entry | None]) -> Self:
        """Adds the entries in place. This is safe because ``lists_of`` never reuses an old version or deletes an entry."""
        self.update((key, entry) for key, entry in changes.items() if entry is not None)
        return self
