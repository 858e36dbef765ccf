"""Reads every byte of the folder, and verifies every snapshot. It needs no cluster.

The public keys also come from the folder, so this detects only accidental damage. To detect
forgery, compare ``keys`` with the cluster's keys.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from node.backup.folder import Backup, Damaged, Folder, needed_by, reading
from node.backup.proof import saved_value
from node.client.disk_map import DiskMap, disk_set
from node.client.progress import Progress, Reporter
from node.client.wording import megabytes
from node.protocol.model.ids import NodeId, RepoId


@dataclass(slots=True)
class Damage:
    """Describes one damaged file, and lists the backups and repositories affected."""

    flaw: str
    backups: set[int] = field(default_factory=set)
    repositories: set[str] = field(default_factory=set)


@dataclass(frozen=True, slots=True)
class ListedBackup:
    number: int
    at: str
    repositories: int
    contents: str
    missed: Mapping[RepoId, str]
    keys: Mapping[NodeId, Sequence[str]]


@dataclass(frozen=True, slots=True)
class Verified:
    """The readable backups of a folder, the number and size of its sound files, and the others."""

    backups: list[ListedBackup]
    files: int
    size_bytes: int
    damages: Mapping[str, Damage]


def verify_backups(path: Path, reporter: Reporter) -> Verified:
    """Damage raises no error. It is listed in the result."""
    with reading(path) as folder:
        check = _Verification(folder, Progress(reporter))
        check.all_files()
        backups = [shown for number in folder.numbers() if (shown := check.one_backup(number))]
    return Verified(backups, len(check.good), check.size_bytes, check.damages)


class _Verification:
    """Reads each file only once, even if several backups refer to it."""

    def __init__(self, folder: Folder, progress: Progress) -> None:
        self.damages: dict[str, Damage] = {}
        self.good: DiskMap[str, bool] = disk_set()
        self.size_bytes = 0
        self._folder = folder
        self._progress = progress
        self._needs: DiskMap[str, list[str]] = DiskMap(list[str])
        """Caches the list of damaged files for each (repository, snapshot) pair."""

    def all_files(self) -> None:
        """Checks all files.
        Unreferenced files are included, because the next backup may reuse them."""
        for done, file in enumerate(self._folder.files()):
            self._progress.report(f"{done} files read, {megabytes(self.size_bytes)}")
            try:
                self.size_bytes += self._folder.check(file)
            except Damaged as error:
                self._note(error)
            else:
                self.good[file] = True

    def one_backup(self, number: int) -> ListedBackup | None:
        try:
            backup = self._folder.backup(number)
        except Damaged as error:
            damage = self.damages[self._note(error)]  # several backups may share a table
            damage.backups.add(number)
            damage.repositories.add("all repositories")
            return None
        for name, saved in backup.repositories.items():
            self._progress.report(f"backup {number}: {name}")
            if (pair := f"{name} {saved.snapshot}") not in self._needs:
                self._needs[pair] = self._damaged_of(backup, name)
            for file in self._needs[pair]:
                self.damages[file].backups.add(number)
                self.damages[file].repositories.add(backup.key_of(name))
        return ListedBackup(
            number=number,
            at=backup.at,
            repositories=len(backup.repositories),
            contents=backup.contents,
            missed=backup.missed,
            keys=backup.signers.keys,
        )

    def _damaged_of(self, backup: Backup, name: RepoId) -> list[str]:
        try:
            register = saved_value(self._folder, name, backup.repositories[name], backup.signers)
        except Damaged as error:
            return [self._note(error)]
        return [
            self._note(Damaged(file, "is missing"))
            for file in needed_by(register)
            if file not in self.good
        ]

    def _note(self, error: Damaged) -> str:
        self.damages.setdefault(error.file, Damage(error.flaw))
        return error.file
