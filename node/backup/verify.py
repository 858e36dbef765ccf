"""``gitquorum backup verify``: reads every byte of the folder, and verifies every snapshot. It needs no cluster.

The public keys also come from the folder, so this detects only accidental damage. To detect forgery, compare ``keys`` with the
cluster's keys.
"""

from dataclasses import dataclass, field
from typing import Any

from node.backup.folder import Backup, Damaged, Folder, needed_by, reading
from node.backup.proof import saved_value
from node.client.disk_map import DiskMap, disk_set
from node.command.options import BackupFolder
from node.command.output import CommandError, Output, Progress, megabytes
from node.protocol.model.ids import RepoId


@dataclass(slots=True)
class Damage:
    """Describes one damaged file, and lists the backups and repositories affected."""

    flaw: str
    backups: set[int] = field(default_factory=set)
    repositories: set[str] = field(default_factory=set)


def verify(path: BackupFolder, output: Output) -> None:
    """List the backups, and check every byte and signature. Needs no cluster. Exit code 1 if anything is damaged."""
    with reading(path) as folder:
        check = _Verification(folder, Progress(output))
        check.all_files()
        backups = [shown for number in folder.numbers() if (shown := check.one_backup(number))]
    damaged = [
        {"file": file, "flaw": damage.flaw, "backups": sorted(damage.backups), "repositories": sorted(damage.repositories)}
        for file, damage in sorted(check.damages.items())
    ]
    result = {"folder": str(path), "backups": backups, "files": len(check.good), "bytes": check.size_bytes, "damaged": damaged}
    lines = [*map(_backup_line, backups), *(_damage_line(file, damage) for file, damage in sorted(check.damages.items()))]
    whole = f"no damage found: {len(check.good)} files, {megabytes(check.size_bytes)}"
    output.result(result, "\n".join(lines if damaged else [*lines, whole]))
    if damaged:
        advice = "remove them; the next backup then copies them again if the cluster still has them"
        raise CommandError(f"{len(damaged)} files in {path} are damaged: {advice}")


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
        """Checks all files. Unreferenced files are included, because the next backup may reuse them."""
        for done, file in enumerate(self._folder.files()):
            self._progress.report(f"{done} files read, {megabytes(self.size_bytes)}")
            try:
                self.size_bytes += self._folder.check(file)
            except Damaged as error:
                self._note(error)
            else:
                self.good[file] = True

    def one_backup(self, number: int) -> dict[str, Any] | None:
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
        count, keys = len(backup.repositories), backup.signers.keys
        return {
            "number": number,
            "at": backup.at,
            "repositories": count,
            "contents": backup.contents,
            "missed": backup.missed,
            "keys": keys,
        }

    def _damaged_of(self, backup: Backup, name: RepoId) -> list[str]:
        try:
            register = saved_value(self._folder, name, backup.repositories[name], backup.signers)
        except Damaged as error:
            return [self._note(error)]
        return [self._note(Damaged(file, "is missing")) for file in needed_by(register) if file not in self.good]

    def _note(self, error: Damaged) -> str:
        self.damages.setdefault(error.file, Damage(error.flaw))
        return error.file


def _backup_line(shown: dict[str, Any]) -> str:
    missed = f"; it missed {', '.join(shown['missed'])}" if shown["missed"] else ""
    return f"backup {shown['number']} of {shown['at']}: {shown['contents']}{missed}"


def _damage_line(file: str, damage: Damage) -> str:
    numbers = ", ".join(map(str, sorted(damage.backups)))
    hurts = (
        f"it affects {', '.join(sorted(damage.repositories))} in backup {numbers}"
        if numbers
        else "no backup is known to need it"
    )
    return f"{file} {damage.flaw}: {hurts}"
