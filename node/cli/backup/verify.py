"""Reads every byte of the folder, verifies every snapshot, and reads the accounts and the saved
keys as a restore would. It needs no cluster. It notes each damaged file, so that the next backup
replaces it (``damage.py``).

The nodes' public keys also come from the folder. So unless that is encrypted, this detects only
accidental damage. To detect forgery, compare ``keys`` with the cluster's keys.
"""

import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import sha256
from pathlib import Path

import msgspec

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import (
    KEYS,
    Backup,
    BackupSet,
    Damaged,
    Outline,
    Saved,
    Summary,
)
from node.cli.backup.folder.files import first_generation
from node.cli.backup.folder.keys import keys_of
from node.cli.backup.folder.objects import lists_in
from node.cli.backup.folder.opening import reading
from node.cli.backup.folder.proof import saved_value
from node.cli.backup.folder.records import Missing
from node.cli.backup.folder.tables import KINDS
from node.cli.backup.restore.saved_rights import saved_records
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress, Reporter
from node.common.text.sizes import decimal_size
from node.common.text.wording import some
from node.protocol.model.ids import NodeId, RepoId
from node.records.access.records import ACCESS_REPOSITORY


@dataclass(slots=True)
class DamagedFile:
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
    unconfirmed_rights: list[RepoId]
    unfinished: list[RepoId]
    """The repositories that were half restored or half imported."""
    keys: Mapping[NodeId, Sequence[str]]


@dataclass(frozen=True, slots=True)
class Verified:
    """The readable backups of a folder, the number and size of its sound files, and the others."""

    backups: list[ListedBackup]
    files: int
    size_bytes: int
    damages: Mapping[str, DamagedFile]
    replaced: Sequence[str] = ()
    """The damaged files that have a sound copy under another name, and so do no harm."""
    is_noted: bool = True
    """Whether the next backup will know of the damage."""

    @property
    def advice(self) -> str:
        """Says how the damage is repaired."""
        repair = "the next backup copies again what the cluster still has"
        if self.is_noted:
            return repair
        return (
            "this could not be noted there, so verify again with the right to write, "
            f"or remove them; {repair}"
        )

    @property
    def incompleteness(self) -> str:
        """Says what the last backup lacks, if anything. A restore uses that one by default."""
        gaps = gaps_of(self.backups[-1]) if self.backups else ""
        return gaps and f"backup {self.backups[-1].number} is not complete, because {gaps}"


def gaps_of(backup: ListedBackup | Summary) -> str:
    """Says what a run has omitted. Returns an empty string for a complete backup."""
    gaps = []
    if backup.missed:
        gaps.append(f"it missed {some(list(backup.missed))}")
    if backup.unconfirmed_rights:
        gaps.append(f"it could not confirm the rights of {some(backup.unconfirmed_rights)}")
    return ", and ".join(gaps)


def verify_backups(where: Path | Destination, reporter: Reporter) -> Verified:
    """Damage raises no error. It is listed in the result. A verification may take hours, so it
    holds no lock. Backups that are pruned meanwhile are left out."""
    with reading(where, locked=False) as folder:
        numbers = folder.numbers()
        check = _Verification(folder, Progress(reporter))
        check.all_files()
        present = folder.numbers()
        if present and present != numbers:
            numbers = present
            folder.store.refresh()
            check.all_files()
        backups = [shown for number in numbers if (shown := check.one_backup(number))]
        check.last_backup(numbers[-1], reporter)
        pruned = set(numbers) - set(folder.numbers())
        noted = [*check.corrupt, *check.lacking(pruned)]
        is_noted = not noted or folder.damage.write(noted)
    if pruned == set(numbers):
        raise CommandError(
            f"all backups in {where} were replaced during the verification: run it again",
            Exit.UNAVAILABLE,
        )
    replaced = check.take_replaced()
    damages = {
        file: replace(damage, backups=damage.backups - pruned)
        for file, damage in check.damages.items()
        if not damage.backups or damage.backups - pruned
    }
    backups = [each for each in backups if each.number not in pruned]
    return Verified(backups, check.files, check.size_bytes, damages, replaced, is_noted)


class _Verification:
    """Reads each file only once, even if several backups refer to it."""

    def __init__(self, folder: BackupSet, progress: Progress) -> None:
        self.damages: dict[str, DamagedFile] = {}
        self.corrupt: list[str] = []
        """The stored names whose content is wrong."""
        self.files = 0
        self._read: DiskMap[str, bool] = disk_set()
        self._good: DiskMap[str, bool] = disk_set()
        """The stored names of first generations."""
        self.size_bytes = 0
        self._folder = folder
        self._progress = progress
        self._needs: DiskMap[str, list[str]] = DiskMap(list[str])
        """Caches the list of damaged files for each entry of a repository."""
        self._unfinished: set[str] = set()
        """The snapshots of half-written repositories."""

    def all_files(self) -> None:
        """Checks all files that have not been read yet.
        Unreferenced files are included, because the next backup may reuse them."""
        for file in self._folder.files():
            if file in self._read:
                continue
            self._progress.report(f"{self.files} files read, {decimal_size(self.size_bytes)}")
            try:
                self.size_bytes += self._folder.stored.check(file)
            except Missing:
                continue  # if it has not been pruned, a backup will lack it
            except Damaged as error:
                self.corrupt.append(self._note(error))
            else:
                self.files += 1
                self._good[first_generation(file)] = True
            self._read[file] = True

    def one_backup(self, number: int) -> ListedBackup | None:
        try:
            backup = self._folder.backup(number)
        except Damaged as error:
            self._affects(self._note(error), number, "all repositories")
            return None
        unfinished = []
        for name, saved in backup.repositories.items():
            self._progress.report(f"backup {number}: {name}")
            entry = _identity(saved)
            if entry not in self._needs:
                self._needs[entry] = self._damaged_of(backup, name)
            for file in self._needs[entry]:
                self._affects(file, number, backup.key_of(name))
            if saved.snapshot in self._unfinished:
                unfinished.append(backup.key_of(name))
        try:
            if backup.keys_file:
                keys_of(self._folder, backup)
        except Damaged as error:
            self._affects(self._note(error), number, "the keys")
        return ListedBackup(
            number=number,
            at=backup.at,
            repositories=len(backup.repositories),
            contents=backup.contents,
            missed=backup.missed,
            unconfirmed_rights=backup.unconfirmed,
            unfinished=unfinished,
            keys=backup.signers.keys,
        )

    def last_backup(self, number: int, reporter: Reporter) -> None:
        """Checks ``keys.json``, which belongs to the last backup, and reads that backup's accounts
        with git. A file with the right checksum is the same in every backup."""
        folder = self._folder
        try:
            backup = folder.backup(number)
        except Damaged:
            return  # it has been noted
        try:
            if keys_of(folder, backup) is None and backup.with_keys:
                raise Missing(KEYS)
        except Damaged as error:
            self._affects(self._note(error), number, "the keys")

        saved = backup.repositories.get(ACCESS_REPOSITORY.key)
        if saved is None or self._needs.get(_identity(saved)):
            return
        if not shutil.which("git"):
            reporter.warning("git is missing, so only the checksums of the accounts were checked")
            return
        try:
            lists_in(folder, saved, backup.signers)
            saved_records(folder, backup)
        except Damaged as error:
            self._affects(self._note(error), number, ACCESS_REPOSITORY.key)

    def lacking(self, pruned: set[int]) -> list[str]:
        """Returns the missing files of the backups that are still there."""
        return [
            file
            for file, damage in self.damages.items()
            if file.startswith("files/") and file not in self._read and damage.backups - pruned
        ]

    def take_replaced(self) -> list[str]:
        """Takes the files that have a sound copy out of ``damages``, and returns them.
        A page has a spare, and a run stores the contents of a bundle again in other files."""

        def has_copy(file: str) -> bool:
            return first_generation(file) in self._good or file.split(".")[1] in ("bundle", *KINDS)

        replaced = [
            file
            for file in sorted(self.corrupt)
            if has_copy(file) and not self.damages[file].backups
        ]
        for file in replaced:
            del self.damages[file]
        return replaced

    def _affects(self, file: str, number: int, what: str) -> None:
        self.damages[file].backups.add(number)
        self.damages[file].repositories.add(what)

    def _damaged_of(self, backup: Backup, name: RepoId) -> list[str]:
        saved = backup.repositories[name]
        try:
            register = saved_value(self._folder, name, saved, backup.signers)
        except Damaged as error:
            return [self._note(error)]
        outline = Outline.of(register)
        if outline.unfinished:
            self._unfinished.add(saved.snapshot)
        errors = (self._damage_of(file, saved) for file in (*saved.files, *outline.files))
        return [self._note(error) for error in errors if error]

    def _damage_of(self, file: str, saved: Saved) -> Damaged | None:
        stored = self._folder.stored
        if stored.stored_name(file) in self._good:
            return None
        if not (saved.bundled and file in saved.bundled.files):
            return Missing(stored.stored_name(file))
        try:
            stored.content(file)
        except Damaged as error:
            return error
        return None

    def _note(self, error: Damaged) -> str:
        self.damages.setdefault(error.file, DamagedFile(error.flaw))
        return error.file


def _identity(saved: Saved) -> str:
    return sha256(msgspec.json.encode(saved)).hexdigest()
