"""Stores many members, grants or tokens of a record so that an edit writes only the entries that it
changes.

A record stores up to ``INLINE_MAX`` entries of each field itself. Beyond that, the field moves to a
*part*, which has a random ID and a tag for each entry. The record then names the part:

    refs/tags/owner/acme                   {"kind": "group", "parts": {"members": {"id": "5f…",
                                           "count": 2000, "revision": 7}}}
    refs/tags/part/members/5f…/bob         "write"

An entry changes only together with its record, so a rename, a removal or another edit of the record
conflicts with the write. Renaming or trashing a record moves no entry. An entry grants a right only
through the record that names its part.

A longer list that an earlier release has stored in the record moves to a part when it next grows.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any

from node.protocol.model.ids import RefName
from node.records.access.entries import Entries, Field, Part, Source, entry_tag, inline
from node.records.access.records import (
    RECORD_BYTES_MAX,
    Record,
    collections_of,
    encode,
    parts_of,
    size_of,
    tag_of,
    with_fields,
)

INLINE_MAX = 100
ID_BYTES = 12


def after[Value](entries: Mapping[str, Value], start: str = "") -> Iterator[tuple[str, Value]]:
    """Yields the entries whose keys sort after ``start``, in order."""
    if isinstance(entries, Entries):
        return entries.after(start)
    return ((key, entries[key]) for key in sorted(entries) if key > start)


def page[Value](
    entries: Mapping[str, Value], start: str = "", limit: int = 100
) -> list[tuple[str, Value]]:
    return list(islice(after(entries, start), limit))


def changed[Value](
    entries: Mapping[str, Value], changes: Mapping[str, Value | None]
) -> Mapping[str, Value]:
    """Returns the entries with these changes, in which ``None`` removes an entry.
    ``tags_of`` writes the result."""
    if isinstance(entries, Entries):
        return entries.changed(changes)
    return {key: value for key, value in {**entries, **changes}.items() if value is not None}


def bound[Some: Record](record: Some, source: Source) -> Some:
    """Returns a decoded record in the form that readers use, in which each part is a mapping.
    ``stored`` is the reverse."""
    views = {field: Entries[Any](field, part, source) for field, part in parts_of(record).items()}
    return with_fields(record, {**views, "parts": {}}) if views else record


def split[Some: Record](
    record: Some, new_id: Callable[[], str], before: Record | None = None
) -> Some:
    """Moves the fields that have outgrown the record to new parts. A long field of an earlier
    release stays until it grows, because the move is a large write, which must not hold up a
    revocation."""
    old = collections_of(before)
    inside = {
        field: each
        for field, each in collections_of(record).items()
        if each and not isinstance(each, Entries)
    }
    long = {
        field: each
        for field, each in inside.items()
        if len(each) > max(INLINE_MAX, len(inline(old.get(field, {}))))
    }
    if size_of(with_fields(record, {field: {} for field in long})) > RECORD_BYTES_MAX:
        long = inside
    return with_fields(
        record,
        {
            field: Entries[Any](field, Part(new_id()), None).changed(each)
            for field, each in long.items()
        },
    )


def tags_of(records: Mapping[str, Record | None]) -> dict[RefName, bytes | None]:
    """Returns the new contents of the tags of these records, and of their changed entries.
    ``None`` deletes a tag."""
    tags = {
        tag_of(name): None if record is None else encode(record) for name, record in records.items()
    }
    for record in records.values():
        for field, entries in collections_of(record).items():
            if isinstance(entries, Entries):
                tags |= {
                    entry_tag(field, entries.part.id, key): blob
                    for key, blob in entries.edits.items()
                }
    return tags


def excerpt[Some: Record](record: Some, keys: Mapping[Field, Iterable[str]]) -> Some:
    """Returns a record that has no parts.
    Of each part's entries, it has only those with the given keys."""
    views = {
        field: each for field, each in collections_of(record).items() if isinstance(each, Entries)
    }
    found = {
        field: {key: each[key] for key in keys.get(field, ()) if key in each}
        for field, each in views.items()
    }
    return with_fields(record, found)


def excerpts(before: Record | None, after: Record | None) -> tuple[Record | None, Record | None]:
    """Returns the two versions of an edited record without the entries in parts that the edit
    leaves unchanged. If the edit drops a whole part, its entries are missing from both versions."""
    keys = {
        field: each.edits if isinstance(each, Entries) else each
        for field, each in collections_of(after).items()
    }
    return before and excerpt(before, keys), after and excerpt(after, keys)
