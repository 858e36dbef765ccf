"""Finds what earlier backups have and the cluster has lost, so that pruning, which has no cluster
to ask, can keep it.

Each backup compares the previous one with the cluster's history, and checks its list of only copies
again. An entry stays on the list until a backup contains what it stands for, or until an operator
gives its backup up.

A repository that a user has deleted is no loss: its history continues with the deletion.

Nor is what a takeover has left behind, because an operator has chosen the backup to restore. The
newer ones are listed as *superseded*, and stay until they are given up.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, lru_cache
from itertools import chain

from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    Damaged,
    Lineage,
    OnlyCopy,
    Reason,
    Saved,
    backup_file,
)
from node.cli.backup.folder.proof import value_of
from node.cli.backup.restore.identity import CONTINUING, Relation, RepositoryMatcher
from node.cli.backup.restore.protection import unfinished_restore
from node.cli.backup.restore.remainder import remainder, wanted_of
from node.cli.backup.restore.rights import Rights
from node.cli.backup.restore.saved_rights import saved_records
from node.cli.backup.save.succession import Succession
from node.cli.backup.source import Source
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.errors import CommandError
from node.cli.client.repositories import SELFCHECK_REPOSITORY
from node.common.answers.records import ShownRecord
from node.protocol.model.ids import Digest, RepoId
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused
from node.records.catalog.repositories import Lists

LOST = ("behind", "diverged", "missing")
"""The reasons which show that the cluster has lost acknowledged changes."""
_REASONS: Mapping[Relation, Reason] = {"behind": "behind", "diverged": "diverged"}


class Losses:
    """``made`` is the backup that is about to be added.
    ``not_uploaded`` has the large files that its repositories lack.
    ``changed`` has the IDs of its entries that differ from ``succession.latest``."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        made: Backup,
        not_uploaded: Mapping[RepoId, Collection[Digest]],
        succession: Succession,
        *,
        changed: Iterable[RepoId],
        lists: Lists,
    ) -> None:
        self._changed = changed if succession.base else None
        self._lists = lists
        self._source = source
        self._folder = folder
        self._made = made
        self._not_uploaded = not_uploaded
        self._lineage = succession.lineage or Lineage()
        self._succession = succession
        self._superseded = set(succession.superseded)
        self._identity = RepositoryMatcher(source, folder)
        self._backup = lru_cache(2)(lambda number: folder.paged(backup_file(number)))
        self._homes = lru_cache(2)(self._homes_in)
        self._found: list[OnlyCopy] = []
        self._checked: DiskMap[str, bool] = disk_set()

    def find(self) -> tuple[OnlyCopy, ...]:
        """Versions before 0.5.0 did not check the history, so all backups since the last one with a
        list are compared."""
        if self._succession.latest is None and self._lineage.restored:
            self._check_restored(self._lineage.restored)
        for copy in self._succession.only_copies:
            self._check(copy)
        previous = None
        for number, backup in self._earlier():
            changed = self._changed_since(number, backup, is_previous=not previous)
            for copy in chain(self._folder.only_copies(backup), changed):
                self._check(copy)
            previous = previous or backup
            if backup.only_copies is not None:
                break
        for copy in self._restored_since(previous) if previous else ():
            self._check(copy)
        found = [copy for copy in self._found if copy.number not in self._superseded]
        found += map(OnlyCopy.of_superseded, self._superseded)
        return tuple(sorted(found, key=lambda copy: (copy.number, copy.name)))

    def _earlier(self) -> Iterator[tuple[int, Backup]]:
        base = self._succession.base
        if base and self._succession.latest:
            yield base, self._succession.latest
        yield from self._folder.newest_first(base or None)

    def _entries(self, backup: Backup) -> Iterable[tuple[RepoId, Saved]]:
        """Yields a backup's entries. For the new backup and the previous one, it skips those that
        are the same in both, unless they have outposts."""
        if self._changed is None or not (backup is self._made or backup is self._succession.latest):
            return backup.repositories.items()
        homes = (home for home, _ in backup.outposts.values())
        keys = disk_set(chain(self._changed, homes))
        return ((key, backup.repositories[key]) for key in keys if key in backup.repositories)

    def _check_restored(self, number: int) -> None:
        """Finds the repositories that the restore has not brought back."""
        with suppress(Damaged):
            for copy in self._changed_since(number, self._backup(number), is_previous=True):
                self._check(copy)

    def _changed_since(
        self, number: int, backup: Backup, *, is_previous: bool
    ) -> Iterator[OnlyCopy]:
        """Yields the repositories that the new backup does not have in the same version, and those
        with outposts. In an older backup, it skips the versions that precede an only copy, and
        those whose history has ended with a recovery."""
        homes = self._homes(number)
        lost = {
            copy.repository: copy.position.version
            for copy in self._found
            if copy.reason in LOST and copy.number > number
        }
        for key, saved in self._entries(backup):
            now = self._made.repositories.get(key)
            is_unchanged = now and now.position == saved.position and key not in homes
            if key in backup.outposts or is_unchanged:
                continue
            follows_loss = saved.position.version > lost.get(key, 0)
            if is_previous or (follows_loss and self._identity.state(key) != "abandoned"):
                yield OnlyCopy(number, key, backup.key_of(key), saved.position, "unverified")

    def _restored_since(self, previous: Backup) -> Iterator[OnlyCopy]:
        """Yields the saved repositories that a restore has begun to copy since the previous
        backup."""
        for key, saved in self._entries(self._made):
            before = previous.repositories.get(key)
            if not saved.creation or (before and before.creation == saved.creation):
                continue
            origin = self._identity.origin(saved.creation.restored_from)
            if origin:
                position = self._backup(origin.number).repositories[origin.repository].position
                yield OnlyCopy(
                    origin.number, origin.repository, origin.name, position, "unfinished"
                )

    def _check(self, copy: OnlyCopy) -> None:
        """Outposts change independently of their home, so a home is checked in each backup."""
        if copy.superseded and copy.number != self._lineage.restored:
            self._superseded.add(copy.number)
        if copy.superseded or copy.number in self._superseded:
            return
        is_home = copy.repository in self._homes(copy.number)
        checked = f"{copy.position.digest} {copy.number if is_home else 0}"
        if checked in self._checked:
            return
        try:
            reason = self._reason(copy)
        except CommandError, Damaged, RecordRefused:
            reason = copy.reason
        if reason in LOST and self._precedes_takeover(copy.number):
            self._accept(copy)
        elif reason:
            self._found.append(replace(copy, reason=reason))
        self._checked[checked] = True

    def _precedes_takeover(self, number: int) -> bool:
        with suppress(Damaged):
            return self._backup(number).cluster_id in self._lineage.predecessors
        return False

    def _accept(self, copy: OnlyCopy) -> None:
        """Keeps a predecessor's backup that has more than this cluster, which is no failure."""
        if copy.name == SELFCHECK_REPOSITORY:  # no restore brings it back
            return
        if copy.number != self._lineage.restored:
            self._superseded.add(copy.number)
        elif not self._identity.was_restored(copy.name, copy.position):
            self._found.append(replace(copy, reason="unfinished"))

    def _homes_in(self, number: int) -> Collection[RepoId]:
        """Returns the repositories that have outposts in a backup.
        An unreadable backup must not prevent a new one."""
        with suppress(Damaged):
            return {home for home, _ in self._backup(number).outposts.values()}
        return ()

    def _reason(self, copy: OnlyCopy) -> Reason | None:
        backup = self._backup(copy.number)
        if copy.repository == ACCESS_REPOSITORY.key:
            if self._identity.continues(backup, ACCESS_REPOSITORY.key, served=True):
                return None
            rights = Rights(self._source, self._folder, backup, self._identity)
            return _REASONS.get(rights.comparison.relation(copy.number))
        digest = copy.position.digest
        # Only a suspicion is worth a search of all entries for a restored copy.
        if copy.reason == "unverified" and digest not in self._restored_lately:
            reason = self._lack(backup, copy)
            if not reason or digest not in self._restored:
                return reason
        if restored := self._restored.get(digest):
            is_finished = any(self._is_finished(key, backup, copy.repository) for key in restored)
            return None if is_finished else "unfinished"
        return self._lack(backup, copy)

    def _lack(self, backup: Backup, copy: OnlyCopy) -> Reason | None:
        reason = self._lost(backup, copy.repository)
        if not reason and self._has_lacking_files(backup, copy):
            return "large files"
        return reason

    def _lost(self, backup: Backup, key: RepoId) -> Reason | None:
        identity = self._identity
        served = key in self._made.repositories
        listing = self._lists.get(key)
        recovered = not served and listing is not None and listing.state == "abandoned"
        if (
            not recovered
            and identity.continues(backup, key, served=served)
            and not identity.lost_outpost(backup, key)
        ):
            return None
        keys = identity.successors(key) if recovered else [key]
        snapshots = map(self._source.snapshot, keys)
        relations = [identity.relation(backup, key, found[0]) for found in snapshots if found]
        if any(each in CONTINUING for each in relations) or (recovered and keys and not relations):
            return None
        return next((_REASONS[each] for each in relations if each in _REASONS), "missing")

    def _has_lacking_files(self, backup: Backup, copy: OnlyCopy) -> bool:
        """Whether the saved repository has large files that it refers to and lacks today, as after
        a recovery."""
        own = (
            key
            for key in self._not_uploaded
            if key == copy.repository or self._made.key_of(key) == copy.name
        )
        lacking = [file for key in own for file in self._not_uploaded[key]]
        if not lacking:
            return False
        files = value_of(self._folder, backup, copy.repository).files
        return any(file in files and self._folder.has(files[file].file) for file in lacking)

    def _is_finished(self, key: RepoId, backup: Backup, origin: RepoId) -> bool:
        """Whether the new backup has the repository ``key`` as a completely restored copy of
        ``origin``."""
        rest = remainder(
            self._source,
            wanted_of(self._folder, backup, origin),
            value_of(self._folder, self._made, key),
        )
        digest = backup.repositories[origin].position.digest
        record = self._records.get(self._made.key_of(key), {})
        return unfinished_restore(digest, rest, self._folder, record) is None

    @cached_property
    def _records(self) -> Mapping[str, ShownRecord]:
        return saved_records(self._folder, self._made)

    @cached_property
    def _restored(self) -> Mapping[str, list[RepoId]]:
        """Maps the digests of saved positions to the repositories of the new backup that were
        restored from them."""
        return _by_origin(self._made.repositories.items())

    @cached_property
    def _restored_lately(self) -> Mapping[str, list[RepoId]]:
        """Like ``_restored``, for the entries that have changed."""
        return _by_origin(self._entries(self._made))


def _by_origin(entries: Iterable[tuple[RepoId, Saved]]) -> Mapping[str, list[RepoId]]:
    found: DiskMap[str, list[RepoId]] = DiskMap(list[RepoId])
    for key, saved in entries:
        digest = saved.creation.restored_from if saved.creation else ""
        if digest:
            found[digest] = [*found.get(digest, ()), key]
    return found
