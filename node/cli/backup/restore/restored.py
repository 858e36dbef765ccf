"""Finds the repositories that earlier runs have restored, whatever they are called by now.

The change that creates such a repository records the saved position, and each rename adds a label
(N5). So its own history says which saved repository it is, and which names it has had. That
history outlasts a deletion.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from math import inf
from operator import attrgetter, itemgetter
from typing import NamedTuple

from node.cli.backup.folder.backup_set import Backup, BackupSet, Creation, is_system
from node.cli.backup.restore.identity import RepositoryMatcher
from node.cli.backup.restore.owners import Owners
from node.cli.backup.source import Source, creation_in
from node.cli.client.copies import all_copies
from node.cli.client.disk_map import DiskMap, disk_set
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import Digest, RepoId
from node.protocol.model.register import Register
from node.records.catalog.repositories import Event
from node.service.repositories.snapshot_reports import Copy


class FormerName(NamedTuple):
    name: str
    until: float
    """Up to this version of ``gitquorum/access``, no other repository has taken the name."""


@dataclass(frozen=True, slots=True)
class Renamed:
    """A repository that a restore has created, and that was renamed or deleted afterwards."""

    name: RepoId
    """It is empty if the repository was deleted."""
    former: Sequence[FormerName]
    """The first is the name under which it was created."""
    creation: Creation

    def was_transferred(self, owners: Owners) -> bool:
        """Whether it has had more than one owner."""
        names = (self.name, *(each.name for each in self.former))
        return len({owners.chosen(name).partition("/")[0] for name in names}) > 1


class RestoredRepositories:
    """With ``only``, it follows just those names. Deleted repositories count only
    ``with_deleted``, because a new restore is meant to bring them back.
    Methods raise ``CommandError``, ``NodeSilent`` and ``Damaged``."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        identity: RepositoryMatcher,
        only: Sequence[str],
        *,
        with_deleted: bool,
    ) -> None:
        self._source = source
        self._identity = identity
        self._only = only
        self._with_deleted = with_deleted
        self._backup = lru_cache(2)(folder.backup)
        self._read: dict[RepoId, Renamed] = {}
        self._unchanged: DiskMap[RepoId, bool] = disk_set()
        """The repositories that were read, and are not ``Renamed``."""

    def renamed(self, backup: Backup, owners: Owners) -> dict[RepoId, Renamed]:
        """Maps IDs in the backup to their restored repositories, if those were renamed or deleted.
        A copy that was made with ``--as`` does not stand for the saved repository."""
        # The deleted ones come first, so that one that was restored again replaces them.
        candidates = [*self._deleted, *self._candidates(backup)]
        if not candidates:
            return {}
        keys = DiskMap(
            RepoId, ((each.position.digest, key) for key, each in backup.repositories.items())
        )
        found = self._deleted_since(backup)
        for each in candidates:
            digest = each.creation.restored_from
            key = keys.get(Digest(digest))
            if not (key or each.name):
                continue  # it may have been deleted to make room for this backup's version
            origin = (key, backup.key_of(key)) if key else self._in_another(backup, digest)
            if origin is None:
                continue
            key, saved_name = origin
            if owners.chosen(each.former[0].name) != owners.repository(saved_name):
                continue
            if each.name == owners.repository(saved_name) or not self._has_twin(each, owners):
                found[key] = each
        return found

    def _deleted_since(self, backup: Backup) -> dict[RepoId, Renamed]:
        """Returns the deleted repositories that a backup of this cluster itself still has."""
        if not self._deleted or backup.cluster_id != self._source.cluster_id:
            return {}
        deleted = {each.creation: each for each in self._deleted}
        return {
            key: deleted[saved.creation]
            for key, saved in backup.repositories.items()
            if saved.creation in deleted
        }

    @cached_property
    def _deleted(self) -> list[Renamed]:
        """An erased repository may have left its ID to a live one."""
        found: list[Renamed] = []
        listed = all_copies(self._source.url, fresh=True) if self._with_deleted else ()
        copies = (each for each in listed if each.state in ("live", "trash", "erasing", "erased"))
        for each in self._source.in_batches(copies, attrgetter("id")):
            if each.state == "live" and (snapshot := self._source.snapshot(each.id)):
                if _has_first_name(snapshot[0], each.name.lower()):
                    self._unchanged[each.id] = True
                changes = self._source.changes(each.id, 0, snapshot[0].deleted_at_version)
            else:
                changes = self._source.history(each.id)
            found += _restored_in(changes, each.name.lower())
        return found

    def _candidates(self, backup: Backup) -> Iterator[Renamed]:
        """Skips the repositories that the backup itself has."""
        is_own = backup.cluster_id == self._source.cluster_id

        def is_saved(key: RepoId, name: RepoId) -> bool:
            return is_own and key in backup.repositories and backup.key_of(key) == name

        unknown = (
            (key, name)
            for key, name in self._names.items()
            if key not in self._unchanged and not is_saved(key, name)
        )
        for key, name in self._source.in_batches(unknown, itemgetter(0)):
            found = self._read.get(key) or self._renamed(key, name)
            if found is None:
                self._unchanged[key] = True
                continue
            self._read[key] = found
            saved = backup.repositories.get(key)
            if not (saved and saved.creation == found.creation):
                yield found

    def _in_another(self, backup: Backup, digest: str) -> tuple[RepoId, RepoId] | None:
        """Returns the ID of a repository that was restored from another backup, and its name in
        that one, if this backup has it too."""
        origin = self._identity.origin(digest)
        saved = backup.repositories.get(origin.repository) if origin else None
        if origin is None or saved is None:
            return None
        other = self._backup(origin.number)
        is_same = (
            other.cluster_id == backup.cluster_id
            and other.repositories[origin.repository].creation == saved.creation
        )
        return (origin.repository, origin.name) if is_same else None

    def _has_twin(self, renamed: Renamed, owners: Owners) -> bool:
        """Whether the same position was restored again under the first name."""
        holder = self._source.named(RepoId(owners.chosen(renamed.former[0].name)))
        if holder is None:
            return False
        creation = self._source.creation(holder)
        is_another = creation != renamed.creation
        return is_another and creation.restored_from == renamed.creation.restored_from

    @cached_property
    def _names(self) -> DiskMap[RepoId, RepoId]:
        queries = [{"name": name} for name in self._only] or [{}]
        listed = (
            copy for query in queries for copy in all_copies(self._source.url, fresh=True, **query)
        )
        return DiskMap(RepoId, _live(listed))

    def _renamed(self, key: RepoId, name: RepoId) -> Renamed | None:
        found = self._source.snapshot(key)
        if found is None or _has_first_name(found[0], name):
            return None
        register = found[0]
        creation = self._source.creation(register)
        if not creation.restored_from:
            return None
        former = list(self._former_names(register, name))
        return Renamed(name, former, creation) if former else None

    def _former_names(self, register: Register, name: RepoId) -> Iterator[FormerName]:
        changes = self._source.changes(
            register.repository, register.deleted_at_version, register.position.version
        )
        last = ""
        for change in changes if register.labeled else ():
            label = change.requests[0].label
            if not label:
                continue
            event = Event.of(label.text)
            last = event.name.lower()
            if event.previous.lower() != last:
                yield FormerName(event.previous.lower(), label.version)
            if label.version == register.labeled:
                break

        last = last or register.repository
        if last != name:  # the label of the last rename may still be due
            yield FormerName(last, inf)


def _has_first_name(register: Register, name: str) -> bool:
    return not register.labeled and register.repository == name


def _restored_in(changes: Iterable[Change], last_name: str) -> list[Renamed]:
    """Returns the restored repositories in a history whose repositories were all deleted."""
    created: list[tuple[Creation, list[FormerName]]] = []
    has_name = False
    for change in changes:
        label = change.requests[0].label
        if change.kind is ChangeKind.CREATE:
            created.append((creation_in(change), []))
            has_name = True
        elif change.kind is ChangeKind.DELETE and has_name:
            # Without a list of repositories, no label says when the name became free.
            created[-1][1].append(FormerName(change.repository, 0))
            has_name = False
        elif label and created:
            event = Event.of(label.text)
            if has_name:
                created[-1][1].append(FormerName(event.previous.lower(), label.version))
            has_name = event.action in ("renamed", "undeleted")
    if has_name:  # the label of the deletion may still be due
        created[-1][1].append(FormerName(last_name, inf))
    return [
        Renamed(RepoId(""), former, creation)
        for creation, former in created
        if creation.restored_from and former
    ]


def _live(copies: Iterable[Copy]) -> Iterator[tuple[RepoId, RepoId]]:
    for each in copies:
        if each.state == "live" and not is_system(each.name):
            yield each.id, RepoId(each.name.lower())
