"""The result of making a backup, and the one rule for whether it counts as complete."""

from dataclasses import dataclass
from typing import Literal

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import Backup
from node.cli.backup.prune.prune import Pruned
from node.cli.backup.prune.retention import Protected
from node.cli.backup.save.losses import LOST
from node.cli.client.errors import CommandError, Exit
from node.common.text.wording import counted, some
from node.protocol.model.ids import Digest, RepoId

WhyLacking = Literal["unavailable", "never uploaded"]


@dataclass(frozen=True, slots=True)
class LackingFile:
    repository: RepoId
    sha256: Digest
    path: str | None
    reason: WhyLacking


@dataclass(slots=True)
class Copied:
    """What has been written to the folder."""

    packs: int = 0
    files: int = 0
    size_bytes: int = 0


@dataclass(frozen=True, slots=True)
class BackupOutcome:
    destination: Destination
    number: int
    backup: Backup
    copied: Copied
    pruned: Pruned
    only_copies: list[Protected]
    """What earlier backups have, and the cluster lacks."""
    unfinished: list[RepoId]
    """The repositories that were half restored or half imported."""
    lacking_files: list[LackingFile]
    incomplete: list[str]
    """The repositories with large files that no node could send."""
    unsearched: list[str]
    """The repositories whose saved packs git could not read."""
    notices: list[str]
    """The lines that say which backups are protected, and which repositories no backup has now."""
    prune_error: str | None
    """Why old backups were not removed."""

    @property
    def is_complete(self) -> bool:
        """Whether the backup has all that the cluster has."""
        return not (self.backup.unsure or self.incomplete or self.unsearched)

    @property
    def warnings(self) -> list[str]:
        """Says what the backup lacks because the cluster does not have it either, and which
        earlier backups wait for an operator."""
        found = []
        if self.unfinished:
            found.append(f"the import or restore of {some(self.unfinished)} had not finished")
        names = {each.repository for each in self.lacking_files if each.reason == "never uploaded"}
        if names:
            found.append(f"it lacks large files of {some(sorted(names))} that were never uploaded")
        due = {each.repository for each in self.only_copies if each.reason == "unfinished"}
        if unrestored := sorted(due.difference(self.unfinished)):
            found.append(f"the restore of {some(unrestored)} has not finished")
        numbers = [each.number for each in self.only_copies if each.reason == "superseded"]
        if numbers:
            found.append(
                f"a takeover has left {counted(len(numbers), 'backup')} behind ({some(numbers)}), "
                "which only backup prune --give-up removes"
            )
        return found

    def check(self) -> None:
        """Raises ``CommandError`` if the backup lacks anything, or the cluster has lost changes."""
        name = f"backup {self.number}"
        folder = self.destination.quoted
        for copy in self.only_copies:
            if copy.reason in LOST:
                raise CommandError(
                    f"saved {name}, but this cluster has lost changes to {copy.repository} "
                    f"that are in backup {copy.number}; run: gitquorum restore {folder}",
                    Exit.USAGE,
                )
        if self.backup.missed:
            missed = counted(len(self.backup.missed), "repository", "repositories")
            names = some(sorted(map(self.backup.key_of, self.backup.missed)))
            raise CommandError(
                f"{name} missed {missed} ({names}): run the backup again with another --node"
            )
        if self.backup.unconfirmed:
            raise CommandError(
                f"{name} could not confirm the rights of {some(self.backup.unconfirmed)}, "
                "which somebody erased and created again meanwhile: run the backup again"
            )
        if self.incomplete:
            problem = f"{name} lacks large files of {some(self.incomplete)}"
            raise CommandError(f"{problem}; see: gitquorum manual use/large-files#lost-files")
        if self.unsearched:
            problem = f"git cannot read {some(self.unsearched)} in {name}"
            raise CommandError(f"{problem}; run: gitquorum backup verify {folder}")
        if self.prune_error:
            raise CommandError(
                f"{name} is complete, but no old backup was removed: {self.prune_error}"
            )
