"""Describes a change to ``gitquorum/access`` by listing the old and the new version of each changed
record.

The caller reads the changes from that repository's history, and the old records from its packs. Of
the entries in a part (``parts.py``), both versions have only those that the change touched.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import NamedTuple, Self

from node.protocol.model.change import Change, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName
from node.protocol.model.names import NameRefused
from node.records.access.entries import decode_value, entry_of
from node.records.access.former_names import ROLE_FIELDS
from node.records.access.hooks.hooks import Hook, patterns_of
from node.records.access.protection.fields import NAME_LISTS
from node.records.access.records import (
    REPOSITORY_PREFIX,
    Name,
    Record,
    RecordRefused,
    decode,
    name_of,
    parts_of,
    protect_of,
    with_fields,
)
from node.records.catalog.rename_history import listed_names
from node.records.catalog.repositories import (
    ENTRY_PREFIX,
    LIST_PREFIXES,
    Lists,
)

Touched = Mapping[str, Mapping[str, Oid]]
"""The blobs of some entries, by the ID of their part and by their key."""


class RecordChange(NamedTuple):
    """One record, changed by one person."""

    version: int
    """The version of ``gitquorum/access``. Several records can change in one version."""
    at_ms: int
    actor: str
    node: NodeId
    """The node that received the request."""
    name: Name
    before: Record | None
    """The previous record, or ``None`` if there was none."""
    after: Record | None
    problem: str = ""
    """Why ``before`` or ``after`` cannot be read on this node. It is empty if both can be read."""
    repository_id: str | None = None
    """The repository that had the name at the time. It is ``None`` if the change did not touch that
    repository's entry in the list, and empty if this node cannot read the entry."""

    @property
    def repository(self) -> str:
        """The ID of the repository whose record changed. Without a list, that was its name."""
        return self.name if self.repository_id is None else self.repository_id


class Selection(NamedTuple):
    """Selects the changes to a repository's record and to the webhooks that cover it, under any of
    its names."""

    ids: AbstractSet[str] = frozenset()
    """The repositories that have the name or have had it."""
    patterns: frozenset[str] = frozenset()

    @classmethod
    def of(
        cls,
        lists: Lists,
        owners: Sequence[str],
        name: str,
        aliases: Callable[[set[str]], Iterable[str]],
    ) -> Self:
        """``owners`` are all names of the owner in ``name``, and ``aliases`` returns the other
        names of some IDs."""
        names = {f"{owner}/{name.partition('/')[2]}" for owner in owners}
        ids = set[str]()
        for repository in map(str, map(lists.id_of, names)):
            while repository and repository not in ids:
                ids.add(repository)
                listing = lists.get(repository)
                repository = listing.follows if listing else ""
        ids |= names
        return cls(
            frozenset(ids),
            frozenset(pattern for each in {*ids, *aliases(ids)} for pattern in patterns_of(each)),
        )

    def has(self, change: RecordChange) -> bool:
        if (change.repository or change.name) in self.ids:
            return True
        return not self.patterns.isdisjoint(hooked_by(change))


def updates_of(change: Change) -> Iterator[RefUpdate]:
    return (
        update
        for request in change.requests
        for update in request.updates
        if not update.ref.startswith(LIST_PREFIXES)
    )


def blobs_of(change: Change) -> set[Oid]:
    """Returns the ids of the blobs that ``changes_of`` needs."""
    entries = (update for request in change.requests for update in _entry_updates(request))
    return {
        oid for update in (*updates_of(change), *entries) for oid in (update.old, update.new)
    } - {ZERO_OID}


def changes_of(change: Change, blobs: Mapping[Oid, bytes]) -> Iterator[RecordChange]:
    for request in change.requests:
        old, new = touched_by(request)
        ids, unknown = _repository_ids(request, blobs)
        # See ``edit.authority``.
        for update in (each for each in request.updates if each.old != each.new):
            try:
                name = name_of(update.ref)
            except NameRefused:
                # This tag is not a record: it is ``KEYS_TAG``, or belongs to a part or to the
                # catalog.
                continue
            before, one = _read(name, update.old, old, blobs)
            after, other = _read(name, update.new, new, blobs)
            origin = change.position.version, request.at_ms, request.actor, request.node
            yield RecordChange(*origin, name, before, after, one or other, ids.get(name, unknown))


def _entry_updates(request: Request) -> list[RefUpdate]:
    """A write of a repository's record also updates its entry in the list (N4), which tells whose
    record it was."""
    if not any(update.ref.startswith(REPOSITORY_PREFIX) for update in request.updates):
        return []
    return [update for update in request.updates if update.ref.startswith(ENTRY_PREFIX)]


def _repository_ids(
    request: Request, blobs: Mapping[Oid, bytes]
) -> tuple[dict[str, str], str | None]:
    """Maps the names that repositories had before or after a request to their IDs. Also returns the
    ``repository_id`` for any other name."""
    listed = list(listed_names(_entry_updates(request), blobs))
    ids = {each.name: each.repository for each in listed if each.is_live}
    return ids, None if all(each.name for each in listed) else ""


def touched_by(request: Request) -> tuple[Touched, Touched]:
    """Returns the entries that a request changes, as they were before it and after it."""
    updates = request.updates
    return by_part((each.ref, each.old) for each in updates), by_part(
        (each.ref, each.new) for each in updates
    )


def by_part(tags: Iterable[tuple[RefName, Oid]]) -> Touched:
    found: dict[str, dict[str, Oid]] = {}
    for tag, oid in tags:
        entry = entry_of(tag) if oid != ZERO_OID else None
        if entry:
            found.setdefault(entry[1], {})[entry[2]] = oid
    return found


def with_entries(record: Record, touched: Touched, blobs: Mapping[Oid, bytes]) -> Record:
    """Adds the touched entries of its parts to a decoded record.
    Raises ``RecordRefused`` if one is missing or unreadable."""
    try:
        fields = {
            field: {
                key: decode_value(field, blobs.get(oid, b""))
                for key, oid in touched.get(part.id, {}).items()
            }
            for field, part in parts_of(record).items()
        }
        return with_fields(record, fields)
    except ValueError as error:
        raise RecordRefused(str(error)) from error


def holder_of(actor: str) -> str:
    """Returns a credential's holder.
    For example, ``ada`` holds ``ada/laptop``, and ``acme/web`` holds ``acme/web/ci``."""
    return actor.rpartition("/")[0]


def concerns(change: RecordChange, *names: str) -> bool:
    """Whether the change was made by an account, or modifies its record or grants. History has the
    name that the account had at the time, so pass all of its names."""
    if change.name in names or holder_of(change.actor) in names:
        return True
    if parts_of(change.before).keys() - {"tokens", *parts_of(change.after)}:
        # All members or grants were removed or moved at once, and the account may have been among
        # them.
        return True
    return any(_given(change.before, name) != _given(change.after, name) for name in names)


def hooked_by(change: RecordChange) -> set[str]:
    """Returns the patterns of a hook before and after the change."""
    return {
        pattern
        for record in (change.before, change.after)
        if isinstance(record, Hook)
        for pattern in record.repos
    }


def makers_of(change: RecordChange) -> set[str]:
    """Returns the creators of a hook before and after the change."""
    return {record.by for record in (change.before, change.after) if isinstance(record, Hook)}


def _given(record: Record | None, account: str) -> object:
    if isinstance(record, Hook) and record.by == account:
        return [record]
    roles = (getattr(record, field, {}).get(account) for field in ROLE_FIELDS)
    return [*roles, *_listed(record, account)]


def _listed(record: Record | None, account: str) -> list[tuple[str, str]]:
    """Returns each pattern and field of the record's protection rules that lists the account."""
    return [
        (pattern, how)
        for pattern, rule in protect_of(record).items()
        for how in NAME_LISTS
        if account in getattr(rule, how)
    ]


def _read(
    name: Name, oid: Oid, touched: Touched, blobs: Mapping[Oid, bytes]
) -> tuple[Record | None, str]:
    if oid == ZERO_OID:
        return None, ""
    if oid not in blobs:
        return None, f"the record {oid} is missing on this node"
    try:
        return with_entries(decode(name, blobs[oid]), touched, blobs), ""
    except RecordRefused:
        return None, f"the record {oid} cannot be read by this version"
