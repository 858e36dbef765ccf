"""Saves a snapshot of each repository, along with the packs and large files that the folder lacks.

Each repository is captured at its own point in time. The access records are read before and after
the repositories. If a record changed in between, its repository is read again. Thus refs are never
saved with another repository's access rights.

Repositories are saved by id, with the names that they had in the last read of the access records.
The trash is left out. An outpost is read before its home, so a push that is forwarded home in the
meantime is in at least one of the two snapshots.

If a repository cannot be read, the others are still saved. The backup lists it as missed, and the
command fails.

If the cluster has lost history that an earlier backup has, the backup is still made, so that new
pushes are safe too. It lists the earlier backup as the only copy (``losses.py``), and the command
fails.

Every large file that a backup lacks is listed. The command fails if the cluster has lost the file.
It only warns if the file was never uploaded, because the backup is then as complete as the cluster.
"""

import shutil
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import chain, filterfalse
from pathlib import Path

from node.access.records import ACCESS_REPOSITORY, tag_of
from node.backup.folder import Backup, Creation, Damaged, Folder, Saved, writing
from node.backup.identity import is_from
from node.backup.keys import save_keys
from node.backup.losses import Losses
from node.backup.objects import lists_in, reached_files, unlisted_pointers
from node.backup.outcome import BackupOutcome, LackingFile, WhyLacking
from node.backup.proof import saved_value
from node.backup.prune import Pruned, remove_old
from node.backup.retention import Protected
from node.backup.source import Source
from node.catalog.references import reference_in
from node.catalog.repositories import Lists, key_of
from node.client.disk_map import DiskMap, TemporaryFileFailed, disk_set
from node.client.errors import CommandError, Exit
from node.client.progress import Progress, Reporter
from node.client.wording import megabytes
from node.crypto.invitations import Welcome
from node.protocol.model.ids import Digest, RefName, RepoId
from node.protocol.model.register import Register
from node.service.read.incomplete import unfinished_command

SNAPSHOTS_MAX = 20
"""How many snapshots to try for a repository whose packs are replaced while they are copied."""
ROUNDS_MAX = 5
"""The maximum number of passes over repositories whose access records keep changing."""
FILES_SHOWN = 10
MISSED_IN_A_ROW_MAX = 10
"""This many failures in a row indicate a problem with the node or the cluster rather than with the
repositories."""


def make_backup(
    url: str,
    path: Path,
    reporter: Reporter,
    *,
    keep: int | None = None,
    keys: Welcome | None = None,
) -> BackupOutcome:
    """Adds a backup to the folder. It is complete only if the outcome's ``check`` passes."""
    with closing(Source(url)) as source, writing(path) as folder:
        run = Run(source, folder, _latest(source, folder, reporter), reporter)
        if keys:
            save_keys(path, keys)
        made = run.everything()
        only_copies = Losses(source, folder, made, run.never_uploaded).find()
        compared = replace(made, cluster_id=source.cluster_id, only_copies=only_copies)
        number = folder.add(compared, source.level())
        try:
            pruned = remove_old(folder, keep) if keep and not made.missed else Pruned()
        except (CommandError, TemporaryFileFailed) as error:
            raise CommandError(
                f"backup {number} is complete, but no old backup was removed: {error}"
            ) from error
    return BackupOutcome(
        path=path,
        number=number,
        backup=made,
        packs_copied=run.packs,
        large_files_copied=run.files,
        bytes_copied=run.size_bytes,
        pruned=pruned,
        only_copies=[Protected.of(each) for each in only_copies],
        unfinished=sorted(map(made.key_of, run.unfinished)),
        lacking_files=[
            *_lacking(made, run.incomplete, "unavailable"),
            *_lacking(made, run.never_uploaded, "never uploaded"),
        ],
        incomplete=[run.reference(each) for each in sorted(run.incomplete)],
        unsearched=[run.reference(each) for each in sorted(run.unsearched)],
    )


def _lacking(
    made: Backup, files: Mapping[RepoId, Mapping[Digest, str | None]], reason: WhyLacking
) -> Iterator[LackingFile]:
    for repository, paths in sorted(files.items()):
        for sha256, path in sorted(paths.items()):
            yield LackingFile(made.key_of(repository), sha256, path, reason)


def _latest(source: Source, folder: Folder, reporter: Reporter) -> Mapping[RepoId, Saved]:
    """Returns the repositories of the newest readable backup.
    Raises ``CommandError`` if it is from another cluster."""
    for number in reversed(folder.numbers()):
        try:
            latest = folder.backup(number)
        except Damaged as error:
            reporter.warning(
                f"{error}; check the folder with: gitquorum backup verify {folder.quoted}"
            )
            continue
        if latest.repositories and not is_from(folder, latest, source):
            raise CommandError(
                f"{folder.path} has repositories that this cluster never had. A new or different "
                "cluster needs a new folder for its backups. If it has lost data and is not "
                f"restored yet, run: gitquorum restore {folder.quoted}",
                Exit.USAGE,
            )
        return latest.repositories
    return {}


class Run:
    """One backup in progress. Only one snapshot is in memory at a time.
    The per-repository entries are stored on disk."""

    def __init__(
        self, source: Source, folder: Folder, before: Mapping[RepoId, Saved], reporter: Reporter
    ) -> None:
        self.packs = 0
        self.files = 0
        self.size_bytes = 0
        self.unfinished: set[RepoId] = set()
        """The repositories that were saved while they were half restored or half imported."""
        self.incomplete: dict[RepoId, Mapping[Digest, str | None]] = {}
        """For each saved repository, the listed large files that could not be downloaded.
        Their paths are not recorded."""
        self.never_uploaded: dict[RepoId, Mapping[Digest, str | None]] = {}
        """Maps each saved repository to its large files that were never uploaded.
        One referring path is stored per file."""
        self.unsearched: set[RepoId] = set()
        """Repositories whose saved packs could not be searched for pointers."""
        self._source = source
        self._folder = folder
        self._reporter = reporter
        self._progress = Progress(reporter)
        self._saved = DiskMap(Saved, before.items())
        self._missed: dict[RepoId, str] = {}
        self._lists = Lists()
        self._lists_version = 0

    def everything(self) -> Backup:
        at = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        names = disk_set(self._source.repositories())
        for lost in (key for key in self._saved if key not in names):
            del self._saved[lost]
        names.pop(ACCESS_REPOSITORY.key, None)

        due = names
        version = self._save_rights()
        for _ in range(ROUNDS_MAX):
            self._save_all(due)
            since = version
            version = self._save_rights()
            moved = self._changed_tags(since, version)
            listings = {key: self._lists.get(key) for key in map(key_of, moved) if key}
            relisted = {key: listing for key, listing in listings.items() if listing}
            successors = [key for key, listing in relisted.items() if listing.follows in names]
            names.update(dict.fromkeys(successors, True))
            examined = names if moved else ()
            due = disk_set(
                name
                for name in examined
                if name in relisted or tag_of(self._lists.subject(name)) in moved
            )
            if not due:
                break
            due.update({home: True for home in map(self._lists.home_id, due) if home in names})
        for name in due:
            self._reporter.warning(
                f"the rights of {self._lists.name_of(name)} keep changing: "
                "a restore of this backup leaves them out"
            )
        return self._result(at, unsure=tuple(sorted({*due, *self._missed})))

    def _changed_tags(self, since: int, version: int) -> set[RefName]:
        """Returns the tags of names and rights that have changed between the two versions."""
        changes = self._source.changes(ACCESS_REPOSITORY.key, since, version)
        requests = (request for change in changes for request in change.requests)
        return {update.ref for request in requests for update in request.updates}

    def _result(self, at: str, unsure: tuple[RepoId, ...]) -> Backup:
        lists = self._lists
        wanted = ((key, each) for key, each in self._saved.items() if self._is_wanted(key))
        saved = DiskMap(Saved, wanted)
        listed = (key for key in chain(saved, unsure) if lists.get(key))
        names = DiskMap(str, ((key, lists.name_of(key)) for key in listed))
        outposts = {
            key: (lists.home_id(key), outpost.region)
            for key in saved
            if (outpost := lists.outpost(key))
        }
        return Backup(
            at=at,
            signers=self._source.signers,
            repositories=saved,
            missed=self._missed,
            unsure=unsure,
            names=names,
            outposts=outposts,
        )

    def reference(self, repository: RepoId) -> str:
        return reference_in(self._lists, repository)

    def _is_wanted(self, key: RepoId) -> bool:
        return self._lists.is_live(self._lists.home_id(key) if self._lists.outpost(key) else key)

    def _save_rights(self) -> int:
        self._save(ACCESS_REPOSITORY.key)
        saved = self._saved.get(ACCESS_REPOSITORY.key)
        if saved and saved.position.version != self._lists_version:
            try:
                self._lists = lists_in(
                    self._folder,
                    saved,
                    saved_value(self._folder, ACCESS_REPOSITORY.key, saved, self._source.signers),
                )
            except Damaged as error:
                raise CommandError(
                    f"{error}; remove the file from {self._folder.path}, and run the backup again"
                ) from error
            self._lists_version = saved.position.version
        return self._lists_version

    def _save_all(self, names: Collection[RepoId]) -> None:
        total = len(names)
        in_a_row = 0
        outposts = filter(self._lists.outpost, names)
        homes = filterfalse(self._lists.outpost, names)
        for done, name in enumerate(chain(outposts, homes)):
            self._progress.report(f"{done} of {total} repositories")
            try:
                self._save(name)
            except CommandError as error:
                # Do not count outposts, as their region may be cut off.
                if not self._lists.outpost(name):
                    in_a_row += 1
                if in_a_row == MISSED_IN_A_ROW_MAX or error.code is Exit.USAGE:
                    raise
                self._reporter.warning(f"missed {error}")
                self._missed[name] = str(error)
            else:
                in_a_row = 0
                self._missed.pop(name, None)

    def _save(self, name: RepoId) -> None:
        """Saves one repository.
        If a pack is gone, retries with a newer snapshot and reuses the packs already copied."""
        before = self._saved.get(name)
        failed = None
        self.incomplete.pop(name, None)
        self.never_uploaded.pop(name, None)
        self.unsearched.discard(name)
        had = None
        if before:
            with suppress(Damaged):  # a damaged snapshot is copied again
                had = saved_value(self._folder, name, before, self._source.signers)
        for _ in range(SNAPSHOTS_MAX):
            found = self._source.snapshot(name, had) if self._is_wanted(name) else None
            if found is None:
                self._saved.pop(name, None)
                return
            register, content = found
            pack = self._copy_packs(register)
            files = [] if pack else self._copy_files(register)
            lacking = pack or next(iter(files), "")
            # A lost large file must not prevent the backup of the commits.
            if not lacking or (lacking == failed and not pack):
                self._note_gaps(name, register, files)
                if content:
                    snapshot = self._folder.put(content, "snapshot")
                    self._saved[name] = Saved(register.position, snapshot)
                searched = had if before and before.pointers_listed else None
                listed = self._search_pointers(register, searched)
                creation = before.creation if before and not content else None
                creation = creation or self._creation(register)
                self._saved[name] = replace(
                    self._saved[name], pointers_listed=listed, creation=creation
                )
                return
            if lacking == failed:
                raise CommandError(
                    f"{name}: {lacking} is damaged on this node; repair it with: "
                    f"gitquorum verify --id {name}"
                )
            failed = lacking
        raise CommandError(
            f"cannot back up {name}: its packs are being replaced faster than they can be copied"
        )

    def _note_gaps(self, name: RepoId, register: Register, lost_files: list[Digest]) -> None:
        """Records what a saved repository lacks, and warns of it."""
        if lost_files:
            problem = f"{name} is saved, but no node could send its large file"
            self._warn([f"{problem} {file}" for file in lost_files])
            self.incomplete[name] = dict.fromkeys(lost_files)

        self.unfinished.discard(name)
        command = unfinished_command(register)
        if command:
            self.unfinished.add(name)
            self._reporter.warning(
                f"{self.reference(name)} is saved incomplete: "
                f"'{command}' has not finished writing it"
            )

    def _creation(self, register: Register) -> Creation | None:
        """Returns ``None`` if the node lacks that part of the history, because the snapshot is
        complete without it."""
        with suppress(CommandError):
            return self._source.creation(register)
        return None

    def _search_pointers(self, register: Register, searched: Register | None) -> bool:
        """Searches new packs for LFS pointers, and warns of missing uploads.
        Returns True if every file was uploaded."""
        name = register.repository
        if name == ACCESS_REPOSITORY.key:
            return False
        if searched and not all(file in register.files for file in searched.files):
            searched = None
        packs = [
            pack
            for pack in register.needs(0).packs
            if searched is None or pack.name not in searched.packs
        ]
        try:
            pointers = unlisted_pointers(self._folder, register, packs)
            files = reached_files(self._folder, register, pointers)
        except CommandError as error:
            self._reporter.warning(f"{name} is saved, but may lack large files: {error}")
            # git is optional for backups, so a missing git is not a failure.
            if shutil.which("git"):
                self.unsearched.add(name)
            return False
        if files:
            self.never_uploaded[name] = files
            shown = self.reference(name)
            self._warn(
                [
                    f"{shown} is saved without {path} ({file}), which was never uploaded"
                    for file, path in files.items()
                ]
            )
        return not pointers

    def _warn(self, lines: list[str]) -> None:
        for line in lines[:FILES_SHOWN]:
            self._reporter.warning(line)
        if len(lines) > FILES_SHOWN:
            self._reporter.warning(f"and {len(lines) - FILES_SHOWN:,} more; --json lists them all")

    def _copy_packs(self, register: Register) -> str:
        """Copies the missing packs.
        Returns the name of the first unavailable pack, or an empty string."""
        for pack in register.needs(0).packs:
            if self._folder.has(pack):
                continue
            self._progress.report(
                f"{register.name}: {self.packs} packs copied so far, {megabytes(self.size_bytes)}"
            )
            if not self._source.copy(register.repository, pack, self._folder):
                return pack.name
            self.packs += 1
            self.size_bytes += pack.size_bytes + pack.index_size_bytes
        return ""

    def _copy_files(self, register: Register) -> list[Digest]:
        """Copies the missing large files, continuing past failures.
        Returns the files that could not be copied."""
        lacking = []
        for entry in register.files.values():
            file = entry.file
            if self._folder.has(file):
                continue
            self._progress.report(
                f"{register.name}: {self.files} large files copied so far, "
                f"{megabytes(self.size_bytes)}"
            )
            if self._source.copy_file(register.repository, file, self._folder):
                self.files += 1
                self.size_bytes += file.size_bytes
            else:
                lacking.append(file.sha256)
        return lacking
