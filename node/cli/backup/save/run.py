"""Saves a snapshot of each repository, along with the packs and large files that the folder lacks.

A run starts from the entries of the previous backup, and looks only at the repositories that may
have changed: those that the feeds name (``feeds.py``), those whose names or rights were edited, and
those that the previous run left pending. It also checks a few others, in rotation. It compares all
of them if the feeds cannot be trusted, if files are damaged, or if the cluster is below level 10.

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

Every large file that a backup lacks is listed. The command fails if the cluster has lost the file.
It only warns if the file was never uploaded, because the backup is then as complete as the cluster.
"""

import shutil
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import chain, filterfalse, islice

from node.cli.backup.folder.backup_set import (
    FORMAT_MAX,
    INLINE_BYTES,
    UNPAGED_FORMAT,
    Backup,
    BackupSet,
    Checkpoint,
    Creation,
    Damaged,
    Outline,
    Saved,
    large_files_of,
)
from node.cli.backup.folder.objects import PointerSearch, lists_in, reached_files
from node.cli.backup.folder.proof import lines_of, saved_value
from node.cli.backup.folder.tables import Edited, Table
from node.cli.backup.save.batches import Batches
from node.cli.backup.save.feeds import Feeds
from node.cli.backup.save.history import HistorySaver
from node.cli.backup.save.outcome import Copied
from node.cli.backup.save.tags import AccessSnapshots, Taken, lists_in_table
from node.cli.backup.source import Source
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Progress, Reporter
from node.common.text.sizes import decimal_size
from node.protocol.model.ids import Digest, RefName, RepoId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY, REPOSITORY_PREFIX, name_of
from node.records.catalog.references import reference_in
from node.records.catalog.repositories import Lists, key_of
from node.service.read.incomplete import unfinished_command

SNAPSHOTS_MAX = 20
"""How many snapshots to try for a repository whose packs are replaced while they are copied."""
ROUNDS_MAX = 5
"""How often the access records are read again, in search of a moment that the refs share."""
RECHECKED = 32
"""How many repositories a run compares with the cluster and the folder for no particular reason."""
FILES_SHOWN = 10
MISSED_IN_A_ROW_MAX = 10
"""This many failures in a row indicate a problem with the node or the cluster rather than with the
repositories."""


@dataclass(frozen=True, slots=True)
class _Copy:
    """A snapshot whose packs are in the folder."""

    snapshot: Taken
    search: PointerSearch
    lost_files: list[Digest]


class BackupRun:
    """One backup in progress. Only one large snapshot, or a few batches of small ones, are in
    memory at a time. The per-repository entries are stored on disk.

    If the previous backup ``is_paged``, its entries are trusted, and methods may raise ``Damaged``.
    """

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        previous: Backup | None,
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
        self.lists = Lists()
        """As of the last read of the access records."""
        self.format = FORMAT_MAX if previous and previous.roots else source.format
        self._source = source
        self._folder = folder
        self._reporter = reporter
        self._progress = Progress(reporter)
        self._saved = Edited[RepoId, Saved](Saved, previous.repositories if previous else {})
        self._names = Edited[RepoId, str](str, previous.names if previous else {})
        self._outposts = dict(previous.outposts) if previous else {}
        is_trusted = bool(previous and previous.is_paged)
        self._checkpoint = previous.checkpoint if previous and is_trusted else None
        self._trusts_tags = is_trusted
        self._feeds = None
        if source.has_feeds:
            records = self._checkpoint.feeds if self._checkpoint else None
            self._feeds = Feeds(source, folder, records, reporter)
        self._batches = Batches(source, folder, self._feeds, self._saved)
        self._access = AccessSnapshots(source, folder)
        self._history = HistorySaver(source, folder, reporter)
        self._examined: DiskMap[RepoId, bool] = disk_set()
        """The IDs whose entries this run may have to change."""
        self._pending: DiskMap[RepoId, bool] = disk_set()
        self._rechecks_from = ""
        self._previous = previous
        self._missed: dict[RepoId, str] = {}
        self._recreated: set[RepoId] = set()
        """The IDs in the current pass whose repository was erased since its previous snapshot."""
        self._lists_version = 0

    @property
    def changed(self) -> Iterable[RepoId]:
        """The IDs whose entries differ from those of the previous backup."""
        return self._saved.changed

    def save_cluster(self) -> Backup:
        at = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        rights_before = self._saved.get(ACCESS_REPOSITORY.key)
        version = self._save_rights()
        first_lists = self.lists
        # This counts as reading the repositories, so it must follow a read of the records.
        if self._feeds:
            self._feeds.read()
        due = self._possibly_changed(rights_before, version)
        self._save_all(self._all_repositories() if due is None else due, is_first_pass=True)

        def is_known(key: str) -> bool:
            return key in self._examined or first_lists.get(key) is not None

        for rounds_left in reversed(range(ROUNDS_MAX)):
            since = version
            version = self._save_rights()
            edited = self._among_known(self._edited(since, version), is_known)
            with closing(self._batches.fetching(edited, self._is_wanted)) as keys:
                due = disk_set(key for key in keys if not self._holds(key, exactly=rounds_left > 0))
            due.update({home: True for home in map(self.lists.home_id, due) if is_known(home)})
            self._save_all(due)
            if not due:
                break
        # The last pass came after the last read of the records.
        return self._result(at, unsure=tuple(sorted({*self._recreated, *self._missed})))

    def _all_repositories(self) -> DiskMap[RepoId, bool]:
        keys = disk_set(self._source.repositories())
        for lost in disk_set(key for key in chain(self._saved, self._names) if key not in keys):
            self._drop(lost)
            self._examined[lost] = True
        keys.pop(ACCESS_REPOSITORY.key, None)
        return keys

    def _possibly_changed(self, rights: Saved | None, version: int) -> DiskMap[RepoId, bool] | None:
        """Returns ``None`` if all repositories must be compared.
        ``rights`` is the previous backup's entry of ``gitquorum/access``."""
        feeds = self._feeds
        checkpoint = self._checkpoint
        if not (feeds and feeds.is_whole and checkpoint and rights):
            return None
        try:
            if not self._source.has_committed(ACCESS_REPOSITORY.key, rights.position):
                return None
            due = self._edited(rights.position.version, version)
        except CommandError:
            return None  # the node lacks that part of the history

        for key in feeds.named():
            saved = self._saved.get(key)
            if not (saved and feeds.all_have(key, saved.position)):
                due[key] = True
        pending = Table[RepoId, bool](self._folder.stored, bool, checkpoint.pending)
        others = chain(feeds.in_doubt, pending, self._rechecked(checkpoint.rechecks_from))
        due.update((key, True) for key in others)
        due.update({self.lists.home_id(key): True for key in filter(self.lists.outpost, due)})
        due.pop(ACCESS_REPOSITORY.key, None)
        return due

    def _rechecked(self, first: str) -> list[RepoId]:
        """Returns the next repositories of the rotation."""
        table = self._previous.repositories if self._previous else None
        assert isinstance(table, Table)
        keys = list(islice(chain(table.keys_from(first), table), RECHECKED + 1))
        self._rechecks_from = keys.pop()
        return keys

    def _edited(self, since: int, version: int) -> DiskMap[RepoId, bool]:
        """Returns the repositories whose names or rights have changed between two versions of the
        records, with their outposts."""
        lists = self.lists
        changes = self._source.changes(ACCESS_REPOSITORY.key, since, version)
        requests = (request for change in changes for request in change.requests)
        tags = disk_set(update.ref for request in requests for update in request.updates)
        edited = disk_set(key for tag in tags if (key := _subject_of(tag, lists)))
        listings = filter(None, map(lists.get, edited))
        outposts = [outpost.id for listing in listings for outpost in listing.outposts]
        outposts += (key for key, (home, _) in self._outposts.items() if home in edited)
        edited.update(dict.fromkeys(outposts, True))
        edited.pop(ACCESS_REPOSITORY.key, None)
        return edited

    def _among_known(
        self, edited: Iterable[RepoId], is_known: Callable[[str], bool]
    ) -> Iterator[RepoId]:
        """Leaves the repositories that were created during the run to the next one, unless they
        have taken over the name of an older one."""
        for key in edited:
            listing = self.lists.get(key)
            if is_known(key) or (listing and listing.follows and is_known(listing.follows)):
                self._examined[key] = True
                yield key
            else:
                self._pending[key] = True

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

    def _result(self, at: str, unsure: tuple[RepoId, ...]) -> Backup:
        lacking = {*unsure, *self.unfinished, *self.incomplete}
        lacking.update(self.never_uploaded, self.unsearched)
        self._pending.update(dict.fromkeys(lacking, True))
        is_unsure = set(unsure).__contains__
        for key in self._examined:
            self._complete_entry(key, is_unsure=is_unsure(key))
        self._batches.replace_outdated()
        return Backup(
            at=at,
            signers=self._source.signers,
            repositories=self._saved,
            missed=self._missed,
            unsure=unsure,
            names=self._names,
            outposts=dict(sorted(self._outposts.items())),
            checkpoint=self._new_checkpoint(),
        )

    def _complete_entry(self, key: RepoId, *, is_unsure: bool) -> None:
        """Applies the last read of the records."""
        lists = self.lists
        if not self._is_wanted(key):
            self._drop(key)
        saved = self._saved.get(key)
        if (saved or is_unsure) and lists.get(key):
            self._names[key] = lists.name_of(key)
        else:
            self._names.pop(key, None)
        if saved and (outpost := lists.outpost(key)):
            self._outposts[key] = lists.home_id(key), outpost.region
        else:
            self._outposts.pop(key, None)
        if saved and self._feeds and not self._feeds.most_have(key, saved.position):
            self._pending[key] = True

    def _new_checkpoint(self) -> Checkpoint | None:
        if not self._feeds:
            return None
        pending = Table[RepoId, bool](self._folder.stored, bool, has_spares=False)
        return Checkpoint(
            feeds=self._feeds.written(),
            pending=pending.written(self._pending.items(), INLINE_BYTES),
            rechecks_from=self._rechecks_from,
            noted=tuple(sorted(self._folder.damage.marks)),
        )

    def _drop(self, key: RepoId) -> None:
        self._batches.still_bundled(self._saved.pop(key, None), ())

    def reference(self, repository: RepoId) -> str:
        return reference_in(self.lists, repository)

    def _is_wanted(self, key: RepoId) -> bool:
        return self.lists.is_live(self.lists.home_id(key) if self.lists.outpost(key) else key)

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
        if not saved or saved.position.version == self._lists_version:
            return
        signers = self._source.signers
        if saved.tags:
            self.lists = lists_in_table(self._folder, saved, saved.tags, signers)
        else:
            self.lists = lists_in(self._folder, saved, signers)
        self._lists_version = saved.position.version

    def _save_all(self, names: Collection[RepoId], *, is_first_pass: bool = False) -> None:
        self._recreated.clear()
        self._examined.update((name, True) for name in names)
        total = len(names)
        in_a_row = 0
        with closing(self._outposts_first(names, is_first_pass=is_first_pass)) as in_order:
            for done, name in enumerate(in_order):
                self._progress.report(f"{done} of {total} repositories")
                try:
                    self._save(name)
                except CommandError as error:
                    # Do not count outposts, as their region may be cut off.
                    if not self.lists.outpost(name):
                        in_a_row += 1
                    if in_a_row == MISSED_IN_A_ROW_MAX or error.code is Exit.USAGE:
                        raise
                    self._reporter.warning(f"missed {error}")
                    self._missed[name] = str(error)
                else:
                    in_a_row = 0
                    self._missed.pop(name, None)

    def _outposts_first(
        self, names: Collection[RepoId], *, is_first_pass: bool
    ) -> Generator[RepoId]:
        """A home is read after its outposts, so neither in their batch nor from the feeds."""
        lists = self.lists

        def may_be_as_fed(key: RepoId) -> bool:
            listing = lists.get(key)
            return is_first_pass and listing is not None and not listing.outposts

        homes = filterfalse(lists.outpost, names)
        yield from self._batches.fetching(filter(lists.outpost, names), self._is_wanted)
        yield from self._batches.fetching(homes, self._is_wanted, may_be_as_fed)

    def _save(self, name: RepoId) -> None:
        self.incomplete.pop(name, None)
        self.never_uploaded.pop(name, None)
        self.unsearched.discard(name)
        self.unfinished.discard(name)
        if not self._is_wanted(name):
            self._drop(name)
            return

        before = self._saved.get(name)
        bundled = before.bundled if before else None
        with self._folder.stored.saving(bundled, gathers=self._batches.gathers(name)):
            previous = None
            if before and self._can_reuse(before):
                if self._keep_unchanged(name, before):
                    return
                previous = self._value_of(name, before)
            copy = self._copy(name, before, previous)
            if copy is None:
                self._drop(name)
            else:
                self._record(copy, before, previous)

    def _can_reuse(self, saved: Saved) -> bool:
        if saved.tags and not self._trusts_tags:
            return False
        return all(self._folder.stored.can_reuse(file, size) for file, size in saved.files.items())

    def _value_of(self, name: RepoId, saved: Saved) -> Register | None:
        """Returns ``None`` for a damaged snapshot, which is then copied again. A damaged bundle
        concerns other repositories too, so the first time it raises ``Damaged``."""
        try:
            return saved_value(self._folder, name, saved, self._source.signers, with_tags=False)
        except Damaged as error:
            if ".bundle" in error.file and error.file not in self._folder.stored.suspected:
                raise
            return None

    def _snapshot(
        self, name: RepoId, before: Saved | None, previous: Register | None
    ) -> Taken | None:
        if name == ACCESS_REPOSITORY.key and self._source.format > UNPAGED_FORMAT:
            return self._access.take(previous, before.tags if before else None)
        found = self._source.snapshot(name, previous)
        return Taken(*found) if found else None

    def _copy(self, name: RepoId, before: Saved | None, previous: Register | None) -> _Copy | None:
        """Copies the packs and large files of a repository, unless it does not exist.
        If one is gone, retries with a newer snapshot and reuses what has been copied."""
        last_unavailable = ""
        for _ in range(SNAPSHOTS_MAX):
            snapshot = self._snapshot(name, before, previous)
            if snapshot is None:
                return None
            register = snapshot.register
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
                return _Copy(snapshot, search, lost_files)
            last_unavailable = lost_files[0]
        raise CommandError(
            f"cannot back up {name}: its packs are being replaced faster than they can be copied"
        )

    def _record(self, copy: _Copy, before: Saved | None, previous: Register | None) -> None:
        """Stores the snapshot, and replaces the entry ``before``, whose value is ``previous``."""
        register, lines, tags = copy.snapshot
        name = register.repository
        self._note_gaps(name, unfinished_command(register), copy.lost_files)
        if _was_erased(register, since=before):
            self._recreated.add(name)

        if before and not lines:
            saved = before
            first_page = b""
        else:
            pages = iter(lines)
            first_page = next(pages)
            snapshot = self._folder.stored.put(chain([first_page], pages), "snapshot")
            saved = Saved(register.position, snapshot, tags=tags)
            self._trusts_tags |= bool(tags)
        if self._lacks_history(saved):
            first_page = first_page or next(lines_of(self._folder, saved))
            saved = replace(saved, history=self._history.save(register, first_page, before))
        if self._lacks_history(saved):
            self._pending[name] = True
        searched = previous if before and before.pointers_listed else None
        pointers_listed, never_uploaded = self._search_pointers(register, searched, copy.search)
        outline = replace(Outline.of(register), never_uploaded=never_uploaded)
        bundled = self._batches.still_bundled(before, [*saved.files, *outline.files])
        has_outline = bundled or self._batches.gathers(name) or not self._folder.plain_path
        self._saved[name] = replace(
            saved,
            pointers_listed=pointers_listed,
            creation=saved.creation or self._creation(register),
            outline=outline if has_outline else None,
            bundled=bundled,
        )

    def _lacks_history(self, saved: Saved) -> bool:
        is_served = self._source.format > UNPAGED_FORMAT
        return is_served and (saved.history is None or saved.history.has_gaps)

    def _keep_unchanged(self, name: RepoId, before: Saved) -> bool:
        """Keeps a repository's entry without reading from the folder, if its outline allows that.
        Returns whether it did."""
        outline = before.outline
        if outline is None or outline.never_uploaded is None or self._lacks_history(before):
            return False
        stored = self._folder.stored
        is_whole = all(stored.can_reuse(file, size) for file, size in outline.files.items())
        if before.bundled:  # another copy of the same files may have passed for it
            is_whole &= stored.can_reuse(before.bundled.file, before.bundled.size_bytes)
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


def _was_erased(present: Register, *, since: Saved | None) -> bool:
    """Whether the ID has passed to another repository since a snapshot, or ever without one."""
    return present.deleted_at_version > (since.position.version if since else 0)


def _subject_of(tag: RefName, lists: Lists) -> RepoId | None:
    """Returns the repository whose entry in the list or whose record a tag stores."""
    if key := key_of(tag):
        return key if lists.get(key) else None
    if not tag.startswith(REPOSITORY_PREFIX):
        return None
    name = name_of(tag)
    key = lists.id_of(name)
    return key if lists.subject(key) == name else None
