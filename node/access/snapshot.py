"""An in-memory copy of all access records, on which a node bases every access decision.

A snapshot never changes, so a reader can keep using an old snapshot while the node switches to a new one.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple, TypeVar

from node.access.hooks import Hook
from node.access.records import (
    KEYS_TAG,
    Group,
    Record,
    RecordRefused,
    RepositoryRecord,
    User,
    decode,
    fingerprints_of,
    name_of,
    subjects_of,
    tag_of,
    tokens_of,
)
from node.access.tokens import Token
from node.catalog.repositories import LIST_PREFIXES, Lists
from node.protocol.model.ids import RefName
from node.protocol.model.names import NameRefused

Entry = TypeVar("Entry")

_NOTHING_SET = RepositoryRecord()
_UNREADABLE = RepositoryRecord(archived=True)
"""The settings used if a record is unreadable. The rules are unknown, so the repository is private and refuses pushes."""


class HeldToken(NamedTuple):
    """A token with its holder and name."""

    holder: str
    """An account, or a repository."""
    name: str
    token: Token


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The records at one version of ``gitquorum/access``."""

    records: Mapping[str, Record] = field(default_factory=dict)
    """The records by name: ``ada``, ``acme``, ``acme/web``."""
    tokens: Mapping[str, HeldToken] = field(default_factory=dict, repr=False)
    """The tokens, indexed only by the SHA-256 of the secret, so that a public key or a name is never accepted as a password."""
    subjects: Mapping[tuple[str, str], frozenset[str]] = field(default_factory=dict, repr=False)
    """The records for each (issuer, subject) pair. Subjects stay out of ``tokens``, so they cannot serve as passwords."""
    groups: Mapping[str, Sequence[str]] = field(default_factory=dict, repr=False)
    """The groups that each account is a member of."""
    unreadable: Mapping[RefName, str] = field(default_factory=dict)
    """Maps the tag of each unreadable record (damaged, or from a newer version) to the reason. Such records grant no rights."""
    hooks: Mapping[str, Hook] = field(default_factory=dict, repr=False)
    """The subset of ``records`` that are webhooks."""
    keys: Mapping[str, frozenset[str]] = field(default_factory=dict, repr=False)
    """The records that contain each SSH key, by fingerprint. A valid key is in exactly one record (S3)."""
    lists: Lists = field(default_factory=Lists, repr=False)
    """The catalog at the same version as the records, so that names and rights are consistent (N4)."""

    def updated(self, blobs: Mapping[RefName, bytes | None]) -> "Snapshot":
        """Returns a copy with the changed tags applied. A ``None`` value deletes a tag. At startup, all tags count as changed.

        Raises:
            ValueError: an entry of the lists cannot be read.
        """
        listed = {tag: blob for tag, blob in blobs.items() if tag.startswith(LIST_PREFIXES)}
        rights = {tag: blob for tag, blob in blobs.items() if tag not in listed}
        return replace(
            self._with_rights(rights) if rights else self, lists=self.lists.updated(listed) if listed else self.lists
        )

    def _with_rights(self, blobs: Mapping[RefName, bytes | None]) -> "Snapshot":
        records, tokens, unreadable = dict(self.records), dict(self.tokens), dict(self.unreadable)
        old: dict[str, Record | None] = {}
        new: dict[str, Record] = {}
        for tag, blob in blobs.items():
            if tag == KEYS_TAG:
                continue
            unreadable.pop(tag, None)
            try:
                name = name_of(tag)
                old[name] = records.pop(name, None)
                if blob is not None:
                    new[name] = decode(name, blob)
            except (NameRefused, RecordRefused) as error:
                if blob is not None:
                    unreadable[tag] = str(error)
        for record in old.values():
            for token in tokens_of(record).values():
                tokens.pop(token.sha256, None)
        for holder, record in new.items():
            tokens.update({token.sha256: HeldToken(holder, name, token) for name, token in tokens_of(record).items()})
        records.update(new)
        subjects, keys = _indexed(self.subjects, subjects_of, old, new), _indexed(self.keys, fingerprints_of, old, new)
        regrouped = any(isinstance(record, Group) for record in (*old.values(), *new.values()))
        hooks = {name: hook for name in (*self.hooks, *new) if isinstance(hook := records.get(name), Hook)}
        return Snapshot(records, tokens, subjects, _memberships(records) if regrouped else self.groups, unreadable, hooks, keys)

    def user(self, name: str) -> User | None:
        record = self.records.get(name)
        return record if isinstance(record, User) else None

    def admins(self) -> Iterator[str]:
        """Returns the names of the cluster admins."""
        return (name for name, record in self.records.items() if isinstance(record, User) and record.admin)

    def members(self, name: str) -> Mapping[str, str]:
        """Returns a group's members with their roles. The result is empty if ``name`` is not a group."""
        record = self.records.get(name)
        return record.members if isinstance(record, Group) else {}

    def repository(self, repository: str) -> RepositoryRecord:
        """Returns the settings of the repository with this id."""
        return self.named(self.lists.subject(repository) if self.lists.enabled else repository)

    def named(self, name: str) -> RepositoryRecord:
        """Returns the settings stored under this name, whether or not such a repository exists."""
        record = self.records.get(name)
        if isinstance(record, RepositoryRecord):
            return record
        return _UNREADABLE if self.unreadable and tag_of(name) in self.unreadable else _NOTHING_SET


def _indexed(
    index: Mapping[Entry, frozenset[str]],
    entries_of: Callable[[Record | None], set[Entry]],
    old: Mapping[str, Record | None],
    new: Mapping[str, Record],
) -> Mapping[Entry, frozenset[str]]:
    changed = dict(index)
    for name, record in old.items():
        for entry in entries_of(record):
            if left := changed.pop(entry) - {name}:
                changed[entry] = left
    for name, record in new.items():
        for entry in entries_of(record):
            changed[entry] = changed.get(entry, frozenset()) | {name}
    return changed


def _memberships(records: Mapping[str, Record]) -> dict[str, list[str]]:
    groups = [(name, record.members) for name, record in records.items() if isinstance(record, Group)]
    found: dict[str, list[str]] = {}
    for name, members in sorted(groups):
        for member in members:
            found.setdefault(member, []).append(name)
    return found
