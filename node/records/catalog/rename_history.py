"""Reads renames from the history of ``gitquorum/access``. No request is marked as one.

    a repository   its entry in the list gets another name, and its record moves to that name (N4)
    an owner       its record becomes a tombstone, and is written under the new name (N8)

Both happen in one request, so a reader of history follows a record by looking at that request.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec

from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid
from node.records.access.records import REPOSITORY_PREFIX, Record, Removed, tag_of
from node.records.catalog.repositories import ENTRY_PREFIX, decode_entry, key_of


class ListedName(NamedTuple):
    repository: str
    name: str
    """In lower case. It is empty if the entry is lost or unreadable."""
    is_live: bool = False


def listed_names(updates: Iterable[RefUpdate], blobs: Mapping[Oid, bytes]) -> Iterator[ListedName]:
    """Yields the names that the list gives to repositories before and after these updates."""
    for update in updates:
        if not update.ref.startswith(ENTRY_PREFIX):
            continue
        repository = str(key_of(update.ref))
        for oid in {update.old, update.new} - {ZERO_OID}:
            try:
                listing = decode_entry(blobs.get(oid, b"")).listing
            except msgspec.DecodeError:
                yield ListedName(repository, "")
                continue
            if listing:
                yield ListedName(repository, listing.key or repository, listing.state == "live")


def moved_record(request: Request, update: RefUpdate, after: Record | None) -> RefUpdate | None:
    """If ``update`` is part of a rename, returns the update that writes the record under its new
    name. ``after`` is what ``update`` has left under the old name."""
    if isinstance(after, Removed):
        return next(
            (each for each in request.updates if each.ref == tag_of(after.renamed_to)), None
        )
    if not (update.deletes and update.ref.startswith(REPOSITORY_PREFIX)):
        return None
    written = [
        each
        for each in request.updates
        if each.ref.startswith(REPOSITORY_PREFIX) and not each.deletes
    ]
    return written[0] if len(written) == 1 else None
