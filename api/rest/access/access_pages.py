"""Builds the pages of ``GET /access``.
A page has whole records, unless the client asks to limit their entries."""

from collections.abc import Sequence
from itertools import islice
from typing import Any

from node.records.access import parts
from node.records.access.offboarding.removed import without_removed
from node.records.access.records import (
    Record,
    as_json,
    collections_of,
    encode,
    parts_of,
    with_fields,
)
from node.records.access.state import AccessState

PAGE_BYTES_MAX = 1024**2
ENTRY_BYTES = 200
"""The estimated size of a member, grant or token."""
ENTRIES_MAX = 5000


def records_page(
    access: AccessState, names: Sequence[str], after: str, entries: int | None, *, hashes: bool
) -> tuple[dict[str, Any], str]:
    """Returns as many of the records as fit in one response, and at least one. The second result is
    the position at which a record was cut off, if any: its name, a field and a key. ``after`` is
    the position at which the previous page ended."""
    shown: dict[str, Any] = {}
    size = 0
    left = entries
    for name in names:
        record = access.records[name]
        cut = ""
        if left is not None:
            resumed, _, position = after.partition(" ")
            record, cut = _portion(record, position if resumed == name else "", left)
            left -= sum(map(len, collections_of(record).values()))
        size += len(encode(record)) + ENTRY_BYTES * sum(
            part.count for part in parts_of(record).values()
        )
        if shown and size > PAGE_BYTES_MAX:
            break
        shown[name] = without_removed(access, as_json(record, hashes=hashes))
        if cut:
            return shown, f"{name} {cut}"
        if entries and not left:
            break
    return shown, ""


def _portion(record: Record, after: str, limit: int) -> tuple[Record, str]:
    """Returns the record with only its next entries, and the position of the last of those if more
    follow."""
    begun, _, start = after.partition(" ")
    collections = collections_of(record)
    following = (
        (field, key, value)
        for field, each in sorted(collections.items())
        if field >= begun
        for key, value in parts.after(each, start if field == begun else "")
    )
    taken = list(islice(following, limit + 1)) if limit else []
    fields = {
        each: {key: value for field, key, value in taken[:limit] if field == each}
        for each in collections
    }
    portion = with_fields(record, fields)
    if len(taken) <= limit:
        return portion, ""
    last_field, last_key, _ = taken[limit - 1]
    return portion, f"{last_field} {last_key}"
