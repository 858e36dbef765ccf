"""Finds the saved accounts and rights that a cluster has lost, as in a rollback."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from node.cli.backup.folder.backup_set import Backup, BackupSet
from node.cli.backup.folder.notes import Notes
from node.cli.backup.restore import hooks
from node.cli.backup.restore.identity import Relation, RepositoryMatcher, is_from
from node.cli.backup.restore.saved_rights import SavedRights
from node.cli.backup.source import Source
from node.cli.client.patches import as_stored, difference, possible_of
from node.cli.client.records import Patch, records
from node.common.answers.records import ShownRecord
from node.migrations.hooks import as_migrated
from node.protocol.model.ids import RepoId
from node.records.access.records import ACCESS_REPOSITORY


@dataclass(frozen=True, slots=True)
class Comparison:
    """``same`` says that this is the cluster that was backed up.
    Methods raise ``Damaged`` and ``CommandError``."""

    source: Source
    folder: BackupSet
    backup: Backup
    identity: RepositoryMatcher
    saved: SavedRights
    same: bool

    def relation(self, number: int) -> Relation:
        """Compares the cluster's accounts and rights with those of the backup, whose number is
        ``number``."""
        if self.same or not self.saved.records:
            return "ahead"
        if not is_from(self.folder, self.backup, self.source):
            return "other"
        written_at = Notes(self.folder).accounts_written_at(number)
        if written_at and self.source.has_committed(ACCESS_REPOSITORY.key, written_at):
            return "ahead"
        if not (self.lost(records(self.source.url)) or self.withheld()):
            return "ahead"
        found = self.source.snapshot(ACCESS_REPOSITORY.key)
        if found is None:
            return "behind"
        relation = self.identity.relation(self.backup, ACCESS_REPOSITORY.key, found[0])
        return "behind" if relation == "behind" else "diverged"

    def withheld(self) -> list[RepoId]:
        """Returns the unsure repositories that the cluster has, but without their saved records."""
        names = sorted(name for name in self.saved.unsure if name in self.saved.ids)
        present = records(self.source.url) if names and self.saved.records else {}
        differing = (
            name for name in names if self.saved.wanted.get(name, {}) != present.get(name, {})
        )
        return list(filter(self._has_saved_repository, differing))

    def lost(self, present: Mapping[str, ShownRecord]) -> Patch:
        """Returns the merge patch that gives the cluster the saved records.
        It skips repositories that only share a name."""
        renamed = list(self.renamed())
        moved = {new: self._wanted_as(old, present.get(new, {})) for old, new in renamed}
        # A copy may have been restored under the saved name. A credential has one holder, so it
        # stays with the original.
        copies = {
            old: _without_credentials(self.saved.wanted[old])
            for old, _ in renamed
            if old in self.saved.wanted
        }
        followers = hooks.with_present_names(self.saved.wanted, dict(renamed))
        placed = self.saved.wanted | copies | moved | followers
        changed = (name for name in self.saved.ids if placed.get(name, {}) != present.get(name, {}))
        there = {*moved, *filter(self.is_same_repository, changed)}
        removed = {name for name, record in present.items() if record.get("kind") == "removed"}
        wanted, _ = possible_of(
            {name: ShownRecord() for name in there} | placed, there, removed | self.saved.removed
        )
        stored = as_migrated(as_stored(wanted), present)
        differing = {
            name: record for name, record in stored.items() if record != present.get(name, {})
        }
        patch = {
            name: difference(present.get(name, {}), record) if record else None
            for name, record in differing.items()
        }
        return patch | dict.fromkeys((self.saved.removed & present.keys()) - removed)

    def renamed(self) -> Iterator[tuple[str, str]]:
        """Yields the saved and the present name of each repository that has another name here than
        in the backup."""
        for name, key in self.saved.ids.items():
            if name in self.saved.unsure:
                continue
            for new, found in self.identity.renamed(key, RepoId(name)):
                if self.identity.relation(self.backup, key, found) != "other":
                    yield name, new

    def _wanted_as(self, name: str, present: ShownRecord) -> ShownRecord:
        """Returns the saved record for a repository that has another name here.
        The SSH keys that it has are not taken."""
        record = self.saved.wanted.get(name, {})
        saved = {each["key"] for each in self.saved.records.get(name, {}).get("keys", {}).values()}
        own = {
            label: each for label, each in present.get("keys", {}).items() if each["key"] in saved
        }
        return record | {"keys": record.get("keys", {}) | own} if own else record

    def is_same_repository(self, name: str) -> bool:
        """Whether the saved record of this name belongs to the repository that has it here."""
        return (
            name in self.saved.ids
            and name not in self.saved.unsure
            and self._has_saved_repository(name)
        )

    def _has_saved_repository(self, name: str) -> bool:
        """Whether the repository that has this name here is the one that had it in the backup."""
        found = self.source.named(RepoId(name))
        if not found:
            return False
        return self.identity.relation(self.backup, self.saved.ids[name], found) != "other"


def _without_credentials(record: ShownRecord) -> ShownRecord:
    rest = record.copy()
    rest.pop("tokens", None)
    rest.pop("keys", None)
    return rest
