"""Reads the names in ``gitquorum/access`` outside a running node.
The list of repositories is built in a temporary file."""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any, Self

from node.cli.client.disk_map import DiskMap
from node.protocol.model.ids import Oid, RefName
from node.records.access.records import RecordRefused, Removed, decode
from node.records.catalog.repositories import Entry, Lists

PAGE = 5000
RECORDS_PAGE = 500

ReadBlobs = Callable[[Collection[Oid]], Mapping[Oid, bytes]]


def lists_of(tags: Iterable[tuple[RefName, Oid]], read: ReadBlobs) -> Lists:
    """Reads the blobs one page at a time.
    A tag is skipped if the ``read`` callback does not return its blob."""
    lists = Lists(_Entries(Entry))
    rest = iter(tags)
    while page := dict(islice(rest, PAGE)):
        blobs = read(set(page.values()))
        lists = lists.updated({tag: blobs[oid] for tag, oid in page.items() if oid in blobs})
    return lists


def renames_of(owners: Iterable[tuple[str, Oid]], read: ReadBlobs) -> dict[str, str]:
    """Maps each former name among these accounts and groups to the present one.
    Unreadable records are skipped."""
    renames = dict[str, str]()
    rest = iter(owners)
    while page := dict(islice(rest, RECORDS_PAGE)):
        blobs = read(set(page.values()))
        for name, oid in page.items():
            with suppress(RecordRefused):
                record = decode(name, blobs.get(oid, b""))
                if isinstance(record, Removed) and record.renamed_to:
                    renames[name] = record.renamed_to
    return renames


class _Entries(DiskMap[str, Entry]):
    def get(self, key: str, default: Any = None) -> Any:
        return super().get(key, default)

    def changed(self, changes: Mapping[str, Entry | None]) -> Self:
        """Adds the entries in place.
        This is safe because ``lists_of`` never reuses an old version or deletes an entry."""
        self.update((key, entry) for key, entry in changes.items() if entry is not None)
        return self
