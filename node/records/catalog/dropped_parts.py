"""Finds the parts (``access/parts.py``) that a write leaves without a record, and removes their
entries bit by bit.

The write itself adds a tag for each such part. Entries are removed only if that tag exists, so
neither an unreadable record nor a damaged index can cause their loss. The settings of a repository
in the trash still name their parts, and so keep them.
"""

from itertools import chain, islice

from node.protocol.model.ids import RefName
from node.records.access.entries import PART_PREFIX, dropped_tag
from node.records.access.records import Record, parts_of
from node.records.access.state import AccessState
from node.records.access.terms import Stored, Term
from node.records.catalog.repositories import NO_ENTRY, Entry, decode_entry, is_right, key_of
from node.records.catalog.repository_edits import Tags

REMOVED_MAX = 100
"""How many entries one write removes.
A larger write could be refused while other nodes keep writing."""


def dropped_by(access: AccessState, tags: Tags) -> Tags:
    """Returns the tags to add to a write, so that the parts that it drops are removed later."""
    parts = {
        part.id: field for tag in tags for field, part in parts_of(_before(access, tag)).items()
    }
    kept = {
        part.id
        for tag, blob in tags.items()
        if parts and blob
        for part in parts_of(_after(tag, blob)).values()
    }
    return {
        dropped_tag(part): f'"{field}"'.encode()
        for part, field in parts.items()
        if part not in kept
    }


def next_removal(access: AccessState) -> Tags:
    """Returns the next write that removes entries of a dropped part.
    It is empty if there is nothing left to remove."""
    for part, marker, _ in access.find(Term.DROPPED):
        if access.holder_of(part) is None:
            entries = (found.tag for found in access.find(Term.ENTRY, part))
            damaged = (
                tag
                for tag in access.unreadable
                if tag.startswith(PART_PREFIX) and f"/{part}/" in tag
            )
            return dict.fromkeys(islice(chain(entries, damaged, [marker]), REMOVED_MAX))
    return {}


def _before(access: AccessState, tag: RefName) -> Record | None:
    key = key_of(tag)
    if key:
        return _settings(access.lists.entries.get(key, NO_ENTRY))
    return access.value(tag) if is_right(tag) else None


def _after(tag: RefName, blob: bytes) -> Record | None:
    if key_of(tag):
        return _settings(decode_entry(blob))
    return Stored(tag, blob).record if is_right(tag) else None


def _settings(entry: Entry) -> Record | None:
    return entry.listing.settings if entry.listing else None
