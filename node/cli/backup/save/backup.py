"""Saves a snapshot of each repository, along with the packs and large files that the folder lacks.

Each repository is captured at its own point in time. The access records are read before and after
the repositories. If both a record and its repository changed in between, the repository is read
again, a few times. After that, it is enough that the ID still belongs to the same repository. If it
was erased and created again, the backup lists it as unsure, and the command fails. Thus refs are
never restored with another repository's access rights.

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
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import chain, filterfalse
from pathlib import Path

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    Creation,
    Damaged,
    Outline,
    Saved,
    file_of,
    large_files_of,
)
from node.cli.backup.folder.concurrency import Overtaken
from node.cli.backup.folder.keys import save_keys
from node.cli.backup.folder.objects import PointerSearch, lists_in, reached_files
from node.cli.backup.folder.opening import writing
from node.cli.backup.folder.proof import saved_value
from node.cli.backup.prune.prune import Pruned, notices, remove_old
from node.cli.backup.prune.retention import Keep, Protected
from node.cli.backup.save.losses import Losses
from node.cli.backup.save.outcome import BackupOutcome, Copied, LackingFile, WhyLacking
from node.cli.backup.save.succession import succession_in
from node.cli.backup.source import Source
from node.cli.client.disk_map import DiskMap, TemporaryFileFailed, disk_set
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress, Reporter
from node.common.crypto.invitations import Welcome
from node.common.ports.errors import BucketFailed
from node.common.text.sizes import decimal_size
from node.protocol.model.ids import Digest, RefName, RepoId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY, tag_of
from node.records.catalog.references import reference_in
from node.records.catalog.repositories import Lists, key_of
from node.service.read.incomplete import unfinished_command

SNAPSHOTS_MAX = 20
"""How many snapshots to try for a repository whose packs are replaced while they are copied."""
ROUNDS_MAX = 5
"""How often the access records are read again, in search of a moment that the refs share."""
ATTEMPTS_MAX = 8
"""How often a run looks again because another run or a pruner has changed the bucket."""
FILES_SHOWN = 10
MISSED_IN_A_ROW_MAX = 10
"""This many failures in a row indicate a problem with the node or the cluster rather than with the
repositories."""


@dataclass(frozen=True, slots=True)
class _Copy:
    """A snapshot whose packs are in the folder."""

    register: Register
    lines: Iterable[bytes]
    """The snapshot as it is stored. It is empty if the repository has not changed."""
    search: PointerSearch
    lost_files: list[Digest]


def make_backup(
    url: str,
    where: Path | Destination,
    reporter: Reporter,
    *,
    keep: Keep | None = None,
    keys: Welcome | None = None,
    scheduled: bool = False,
) -> BackupOutcome:
    """Adds a backup to the folder. It is complete only if the outcome's ``check`` passes."""
    with closing(Source(url)) as source, writing(where) as folder:
        number, made, run = _add(source, folder, reporter, keys, scheduled=scheduled)
        folder.damage.remove_outdated()
        only_copies = [Protected.of(each) for each in made.only_copies or ()]
        pruned = Pruned()
        prune_error = None
        try:
            if keep and not made.unsure:
                pruned = remove_old(folder, keep)
        except (CommandError, TemporaryFileFailed, BucketFailed) as error:
            prune_error = str(error)
        reasons = dict.fromkeys((*only_copies, *pruned.protected))
        told = list(notices(folder, reasons, pruned.last_copies))
    return BackupOutcome(
        destination=folder.destination,
        number=number,
        backup=made,
        copied=run.copied,
        pruned=pruned,
        prune_error=prune_error,
        notices=told,
        only_copies=only_copies,
        unfinished=sorted(map(made.key_of, run.unfinished)),
        lacking_files=[
            *_lacking(made, run.incomplete, "unavailable"),
            *_lacking(made, run.never_uploaded, "never uploaded"),
        ],
        incomplete=[run.reference(each) for each in sorted(run.incomplete)],
        unsearched=[run.reference(each) for each in sorted(run.unsearched)],
    )


def check_destination(url: str, where: Destination, reporter: Reporter) -> int:
    """Returns how many backups are there.
    Raises ``CommandError`` unless this cluster may add more."""
    with closing(Source(url)) as source, writing(where) as folder:
        succession_in(folder, source, reporter)
        folder.check_writable()
        return len(folder.numbers())


def _add(
    source: Source, folder: BackupSet, reporter: Reporter, keys: Welcome | None, *, scheduled: bool
) -> tuple[int, Backup, BackupRun]:
    """Returns the new backup with its number. A further attempt reuses what has been copied."""
    copied = Copied()
    for attempt in range(ATTEMPTS_MAX):
        folder.begin()
        succession = succession_in(folder, source, reporter)
        latest = succession.latest
        if not attempt:
            folder.check_writable()
        keys_file = save_keys(folder, keys) if keys else _inherited_keys(folder, latest)
        run = BackupRun(source, folder, latest.repositories if latest else {}, reporter, copied)
        try:
            made = run.save_cluster()
            only_copies = Losses(source, folder, made, run.never_uploaded, succession).find()
            made = replace(
                made,
                cluster_id=source.cluster_id,
                only_copies=only_copies,
                lineage=succession.lineage,
                with_keys=bool(keys or keys_file),
                keys_file=keys_file,
                scheduled=scheduled,
            )
            return folder.add(made), made, run
        except Overtaken:
            pass
        except CommandError:
            if not (folder.store.is_shared and folder.others.has_lost_files()):
                raise
        reporter.progress(f"{folder} has changed meanwhile; checking the repositories again")
    raise CommandError(
        f"no backup was added, because {folder} keeps changing or failing: run it again",
        Exit.UNAVAILABLE,
    )


def _inherited_keys(folder: BackupSet, latest: Backup | None) -> str:
    """A backup without ``--with-keys`` keeps the keys that were saved before, as ``keys.json``
    does."""
    digest = latest.keys_file if latest else ""
    return digest if digest and folder.stored.can_reuse(file_of(digest, "keys")) else ""


def _lacking(
    made: Backup, files: Mapping[RepoId, Mapping[Digest, str | None]], reason: WhyLacking
) -> Iterator[LackingFile]:
    for repository, paths in sorted(files.items()):
        for sha256, path in sorted(paths.items()):
            yield LackingFile(made.key_of(repository), sha256, path, reason)


def _was_erased(present: Register, *, since: Saved | None) -> bool:
    """Whether the ID has passed to another repository since a snapshot, or ever without one."""
    return present.deleted_at_version > (since.position.version if since else 0)


class BackupRun:
    """One backup in progress. Only one snapshot is in memory at a time.
    The per-repository entries are stored on disk."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        before: Mapping[RepoId, Saved],
        reporter: Reporter,
        copied: Copied | None = None,
    ) -> None:
        self.copied = copied or Copied()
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
        self._recreated: set[RepoId] = set()
        """The IDs in the current pass whose repository was erased since its previous snapshot."""
        self._lists = Lists()
        self._lists_version = 0

    def save_cluster(self) -> Backup:
        at = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        names = disk_set(self._source.repositories())
        for lost in (key for key in self._saved if key not in names):
            del self._saved[lost]
        names.pop(ACCESS_REPOSITORY.key, None)

        version = self._save_rights()
        self._save_all(names)
        for rounds_left in reversed(range(ROUNDS_MAX)):
            since = version
            version = self._save_rights()
            edited = self._edited(names, self._changed_tags(since, version))
            due = disk_set(key for key in edited if not self._holds(key, exactly=rounds_left > 0))
            due.update({home: True for home in map(self._lists.home_id, due) if home in names})
            self._save_all(due)
            if not due:
                break
        # The last pass came after the last read of the records.
        return self._result(at, unsure=tuple(sorted({*self._recreated, *self._missed})))

    def _edited(self, names: DiskMap[RepoId, bool], tags: set[RefName]) -> Iterator[RepoId]:
        """Returns the repositories whose names or rights are in these tags.
        Those that have taken over the name of one in ``names`` are added there."""
        listings = {key: self._lists.get(key) for key in map(key_of, tags) if key}
        relisted = {key: listing for key, listing in listings.items() if listing}
        successors = [key for key, listing in relisted.items() if listing.follows in names]
        names.update(dict.fromkeys(successors, True))
        examined = names if tags else ()
        return (
            key for key in examined if key in relisted or tag_of(self._lists.subject(key)) in tags
        )

    def _holds(self, key: RepoId, *, exactly: bool) -> bool:
        """Whether the saved snapshot fits the records that were read after it: the repository has
        not been erased since. With ``exactly``, it has not changed at all."""
        saved = self._saved.get(key)
        if saved is None or key in self._missed or not self._is_wanted(key):
            return False
        try:
            if exactly:
                return self._source.is_at(key, saved.position)
            found = self._source.snapshot(key)
        except CommandError:
            return False  # saving it again reports the error, if that lasts
        return found is not None and not _was_erased(found[0], since=saved)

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
        """Returns their version. The run reads these files, so it finds their damage by itself."""
        damaged = set()
        while True:
            self._save(ACCESS_REPOSITORY.key)
            try:
                self._read_lists()
            except Damaged as error:
                if error.file in damaged:
                    raise CommandError(
                        f"{error}; run: gitquorum backup verify {self._folder.quoted}"
                    ) from error
                damaged.add(error.file)
                self._folder.stored.suspected.add(error.file)
            else:
                return self._lists_version

    def _read_lists(self) -> None:
        """Raises ``Damaged``."""
        saved = self._saved.get(ACCESS_REPOSITORY.key)
        if saved and saved.position.version != self._lists_version:
            self._lists = lists_in(self._folder, saved, self._source.signers)
            self._lists_version = saved.position.version

    def _save_all(self, names: Collection[RepoId]) -> None:
        self._recreated.clear()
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
        self.incomplete.pop(name, None)
        self.never_uploaded.pop(name, None)
        self.unsearched.discard(name)
        self.unfinished.discard(name)

        before = self._saved.get(name)
        previous = None
        if before and self._folder.stored.can_reuse(file_of(before.snapshot, "snapshot")):
            if self._keep_unchanged(name, before):
                return
            with suppress(Damaged):  # a damaged snapshot is copied again
                previous = saved_value(self._folder, name, before, self._source.signers)

        copy = self._copy(name, previous) if self._is_wanted(name) else None
        if copy is None:
            self._saved.pop(name, None)
        else:
            self._record(copy, before, previous)

    def _copy(self, name: RepoId, previous: Register | None) -> _Copy | None:
        """Copies the packs and large files of a repository, unless it does not exist.
        If one is gone, retries with a newer snapshot and reuses what has been copied."""
        last_unavailable = ""
        for _ in range(SNAPSHOTS_MAX):
            found = self._source.snapshot(name, previous)
            if found is None:
                return None
            register, lines = found
            search = PointerSearch(self._folder, register)

            unavailable_pack = self._copy_packs(register, search)
            if unavailable_pack:
                if unavailable_pack == last_unavailable:
                    raise CommandError(
                        f"{name}: {unavailable_pack} is damaged on this node; repair it with: "
                        f"gitquorum verify --id {name}"
                    )
                last_unavailable = unavailable_pack
                continue

            # A lost large file must not prevent the backup of the commits.
            lost_files = self._copy_files(register)
            if not lost_files or lost_files[0] == last_unavailable:
                return _Copy(register, lines, search, lost_files)
            last_unavailable = lost_files[0]
        raise CommandError(
            f"cannot back up {name}: its packs are being replaced faster than they can be copied"
        )

    def _record(self, copy: _Copy, before: Saved | None, previous: Register | None) -> None:
        """Stores the snapshot, and replaces the entry ``before``, whose value is ``previous``."""
        register = copy.register
        name = register.repository
        self._note_gaps(name, unfinished_command(register), copy.lost_files)
        if _was_erased(register, since=before):
            self._recreated.add(name)

        if before and not copy.lines:
            saved = before
        else:
            saved = Saved(register.position, self._folder.stored.put(copy.lines, "snapshot"))
        searched = previous if before and before.pointers_listed else None
        pointers_listed, never_uploaded = self._search_pointers(register, searched, copy.search)
        outline = None
        if not self._folder.plain_path:
            outline = replace(Outline.of(register), never_uploaded=never_uploaded)
        self._saved[name] = replace(
            saved,
            pointers_listed=pointers_listed,
            creation=saved.creation or self._creation(register),
            outline=outline,
        )

    def _keep_unchanged(self, name: RepoId, before: Saved) -> bool:
        """Keeps a repository's entry without reading from the folder, if its outline allows that.
        Returns whether it did."""
        outline = before.outline
        if outline is None or outline.never_uploaded is None or not self._is_wanted(name):
            return False
        stored = self._folder.stored
        is_whole = all(stored.can_reuse(file, size) for file, size in outline.files.items())
        if not (is_whole and self._source.is_at(name, before.position)):
            return False
        self._note_gaps(name, outline.unfinished, [])
        self._note_never_uploaded(name, outline.never_uploaded)
        return True

    def _note_gaps(self, name: RepoId, command: str | None, lost_files: list[Digest]) -> None:
        """Records what a saved repository lacks, and warns of it."""
        if lost_files:
            problem = f"{name} is saved, but no node could send its large file"
            self._warn([f"{problem} {file}" for file in lost_files])
            self.incomplete[name] = dict.fromkeys(lost_files)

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

    def _search_pointers(
        self, register: Register, searched: Register | None, search: PointerSearch
    ) -> tuple[bool, dict[Digest, str] | None]:
        """Searches new packs for LFS pointers, and warns of missing uploads.
        Returns the values for ``Saved.pointers_listed`` and ``Outline.never_uploaded``."""
        name = register.repository
        if name == ACCESS_REPOSITORY.key:
            return False, {}
        if searched and not all(file in register.files for file in searched.files):
            searched = None
        for pack in register.needs(0).packs:
            if searched is None or pack.name not in searched.packs:
                search.add(pack)
        try:
            pointers = search.result()
            files = reached_files(self._folder, register, pointers)
        except CommandError as error:
            self._reporter.warning(f"{name} is saved, but may lack large files: {error}")
            # git is optional for backups, so a missing git is not a failure.
            if shutil.which("git"):
                self.unsearched.add(name)
            return False, None
        self._note_never_uploaded(name, files)
        return not pointers, files

    def _note_never_uploaded(self, name: RepoId, files: Mapping[Digest, str]) -> None:
        if files:
            self.never_uploaded[name] = files
            shown = self.reference(name)
            self._warn(
                [
                    f"{shown} is saved without {path} ({file}), which was never uploaded"
                    for file, path in files.items()
                ]
            )

    def _warn(self, lines: list[str]) -> None:
        for line in lines[:FILES_SHOWN]:
            self._reporter.warning(line)
        if len(lines) > FILES_SHOWN:
            self._reporter.warning(f"and {len(lines) - FILES_SHOWN:,} more; --json lists them all")

    def _copy_packs(self, register: Register, search: PointerSearch) -> str:
        """Copies the missing packs.
        Returns the name of the first unavailable pack, or an empty string."""
        for pack in register.needs(0).packs:
            if self._folder.can_reuse(pack):
                continue
            self._progress.report(
                f"{register.name}: {self.copied.packs} packs copied so far, "
                f"{decimal_size(self.copied.size_bytes)}"
            )
            if not self._source.copy(register.repository, pack, self._folder):
                return pack.name
            self.copied.packs += 1
            self.copied.size_bytes += pack.size_bytes + pack.index_size_bytes
            if register.repository != ACCESS_REPOSITORY.key:
                search.add(pack)
        return ""

    def _copy_files(self, register: Register) -> list[Digest]:
        """Copies the missing large files, continuing past failures.
        Returns the files that could not be copied."""
        lacking = []
        for file in large_files_of(register):
            if self._folder.can_reuse(file):
                continue
            self._progress.report(
                f"{register.name}: {self.copied.files} large files copied so far, "
                f"{decimal_size(self.copied.size_bytes)}"
            )
            if self._source.copy_file(register.repository, file, self._folder):
                self.copied.files += 1
                self.copied.size_bytes += file.size_bytes
            else:
                lacking.append(file.sha256)
        return lacking
