"""Decides whether a repository in the cluster is the same as a backed-up repository, or merely has the same name.

Neither the name nor the ID is proof. A name can be reused after a rename or a deletion, and an erased repository's ID is reused
for the next repository with the same name. Conversely, a recovery continues a repository under a different ID.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property

from node.catalog.recovery_edits import may_succeed
from node.command.backup.folder import Backup, Damaged, Folder
from node.command.backup.source import Source
from node.command.disk_map import DiskMap, disk_set
from node.command.recovery.copies import all_copies
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RESTORE_KEY_PREFIX
from node.protocol.model.register import Register


class Identity:
    """``same_cluster`` is true if the backup came from this cluster. Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(self, source: Source, folder: Folder, backup: Backup, *, same_cluster: bool) -> None:
        self._source = source
        self._folder = folder
        self._backup = backup
        self._same_cluster = same_cluster

    def continues(self, saved_id: RepoId, present: Register) -> bool:
        """Whether ``present`` is the same repository as the saved one, possibly at an earlier or later version."""
        saved = self._backup.repositories[saved_id].position
        if present.repository != saved_id:
            return self._same_cluster and may_succeed(present.repository, saved_id) and self.state(saved_id) == "abandoned"
        if present.deleted_at_version >= saved.version:
            return False
        if self._same_cluster or present.position == saved:
            return True
        changes = self._source.changes(saved_id, saved.version - 1, min(saved.version, present.position.version))
        return any(change.position == saved for change in changes)

    def was_restored(self, saved_id: RepoId, creation_key: str) -> bool:
        """Whether ``creation_key`` shows that a repository was restored from a different backup of ``saved_id``."""
        digest = creation_key.removeprefix(RESTORE_KEY_PREFIX).partition("-")[0]
        name = self._backup.key_of(saved_id)
        return creation_key.startswith(RESTORE_KEY_PREFIX) and any(
            f"{key} {digest}" in self._digests for key in (saved_id, name)
        )

    def renamed(self) -> dict[RepoId, RepoId]:
        """Returns the new names of repositories that were renamed after the backup. Works only on the original cluster."""
        backup, now = self._backup, self._source.names() if self._same_cluster else {}
        found = {}
        for saved_id in backup.repositories:
            recovered = saved_id not in now and self.state(saved_id) == "abandoned"
            for each in (each for each in now if may_succeed(each, saved_id)) if recovered else (saved_id,):
                if now.get(each) not in (None, backup.key_of(saved_id)):
                    snapshot = self._source.snapshot(each)
                    if snapshot and self.continues(saved_id, snapshot[0]):
                        found[backup.key_of(saved_id)] = now[each]
        return found

    def state(self, saved_id: RepoId) -> str:
        """Returns the repository's current state. Returns an empty string if the backup came from a different cluster."""
        return self._states.get(saved_id, "")

    @cached_property
    def _states(self) -> Mapping[RepoId, str]:
        listed = all_copies(self._source.url, fresh=True) if self._same_cluster else None
        return DiskMap(str, ((each.id, each.state) for each in listed or () if each.id in self._backup.repositories))

    @cached_property
    def _digests(self) -> Mapping[str, bool]:
        """The digests of all snapshots in the folder. Each is listed under both the repository's ID and its name."""
        found: DiskMap[str, bool] = disk_set()
        for number in self._folder.numbers():
            with suppress(Damaged):
                backup = self._folder.backup(number)
                for key, each in backup.repositories.items():
                    found.update({f"{name} {each.position.digest}": True for name in (key, backup.key_of(key))})
        return found
