"""Finds the accounts and groups whose settings have governed a repository, for ``audit --repo``.

These are its present and former owners, whose grants, rules, members and quota apply to it, and
those to whom it or its owners have given a right. The result ignores when they did so,
because a rule or a member may be older than the transfer or the grant that made it matter.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import batched

from node.cli.client.disk_lists import ReadBlobs
from node.cli.diagnose.audit.cluster import list_blobs, list_updates, owner_names
from node.cli.diagnose.audit.history import AuditedHistory
from node.common.ports.errors import JournalRefused
from node.protocol.model.change import Change
from node.protocol.model.ids import Oid
from node.records.access.log import RecordChange, Selection, blobs_of, changes_of
from node.records.access.records import (
    ACCESS_REPOSITORY,
    Group,
    Record,
    Removed,
    User,
    grants_of,
    parts_of,
    protect_of,
    quota_of,
    tag_of,
)
from node.records.catalog.rename_history import listed_names
from node.records.catalog.repositories import entry_tag
from node.storage.journal.codec import read_change
from node.storage.journal.inspection import PAGE

ACCESS = ACCESS_REPOSITORY.key

Blobs = Mapping[Oid, bytes]


@dataclass(slots=True)
class Governing:
    """Selects the changes to accounts and groups that affect one repository."""

    owners: set[str] = field(default_factory=set)
    named: set[str] = field(default_factory=set)
    """The accounts and groups that a grant or a rule has named, and the members of such groups."""
    is_whole: bool = True
    """False if only a part of history was searched, so that anybody may have been named."""

    def has(self, change: RecordChange) -> bool:
        if _is_cluster_admin(change.before) != _is_cluster_admin(change.after):
            return True
        if change.name in self.owners and _as_owner(change.before) != _as_owner(change.after):
            return True
        is_named = change.name in self.owners or change.name in self.named or not self.is_whole
        return is_named and _as_holder(change.before) != _as_holder(change.after)


def governing(
    history: AuditedHistory, read: ReadBlobs, renames: Mapping[str, str], selected: Selection
) -> Governing:
    """The changes are not verified here, because a forged one could only select more."""

    def with_all_names(names: Collection[str]) -> set[str]:
        return {each for name in names for each in owner_names(renames, name)}

    names = {each for each in selected.patterns if not each.endswith("*")}
    for change, blobs in _changes_to(history, read, set(map(entry_tag, selected.ids))):
        listed = listed_names(list_updates(change), blobs)
        names.update(each.name for each in listed if each.name and each.repository in selected.ids)
    owners = with_all_names({name.partition("/")[0] for name in names})

    named = set[str]()
    for each in _records(history, read, names | owners):
        if each.name in owners or selected.has(each):
            named |= _holders(each.before) | _holders(each.after)
    named = with_all_names(named)
    for each in _records(history, read, named - owners):
        named |= with_all_names(_members(each.before).keys() | _members(each.after).keys())
    return Governing(owners, named, history.covers(ACCESS))


def _records(
    history: AuditedHistory, read: ReadBlobs, names: Collection[str]
) -> Iterator[RecordChange]:
    for change, blobs in _changes_to(history, read, set(map(tag_of, names))):
        yield from (each for each in changes_of(change, blobs) if each.name in names)


def _changes_to(
    history: AuditedHistory, read: ReadBlobs, tags: Collection[str]
) -> Iterator[tuple[Change, Blobs]]:
    """Yields the changes of some tags. Only those are decoded."""
    rows = history.rows(ACCESS, history.spans(ACCESS)) if tags else iter(())
    matching = (row for row in rows if any(text in tags for text in row.change.split('"')))
    for page in batched(matching, PAGE, strict=False):
        changes = []
        for row in page:
            with suppress(JournalRefused):  # the audit reports it
                changes.append(read_change(row.change))
        blobs = read(
            {
                oid: change.position.version
                for change in changes
                for oid in blobs_of(change) | list_blobs(change)
            }
        )
        yield from ((change, blobs) for change in changes)


def _holders(record: Record | None) -> set[str]:
    listed = (name for rule in protect_of(record).values() for name in rule.names)
    return {*grants_of(record), *_members(record), *listed}


def _members(record: Record | None) -> Mapping[str, str]:
    return record.members if isinstance(record, Group) else {}


def _is_cluster_admin(record: Record | None) -> bool:
    return isinstance(record, User) and record.admin and not record.disabled


def _as_owner(record: Record | None) -> object:
    """Returns the settings that apply to an owner's repositories."""
    return grants_of(record), protect_of(record), quota_of(record)


def _as_holder(record: Record | None) -> object:
    """Returns the settings that decide who can use a right that was given to this name."""
    is_locked_out = isinstance(record, User) and record.disabled
    members_part = parts_of(record).get("members")
    tombstone = record if isinstance(record, Removed) else None
    return _members(record), members_part, is_locked_out, tombstone
