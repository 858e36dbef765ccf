"""Removes old backups, and then the files that no remaining backup refers to.

In a directory, pruning writes no data, so it works on a full disk. In a bucket, it runs beside
backups and other pruners (``concurrency.py``). It may be killed at any point: a backup leaves the
list durably before any of its files is removed, and the next run removes the files that are left.
"""

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import batched
from pathlib import Path

from msgspec import Raw

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    Damaged,
    NewerFormat,
    Saved,
    backup_file,
    file_of,
    given_up_file,
)
from node.cli.backup.folder.concurrency import TOMBSTONE
from node.cli.backup.folder.files import first_generation
from node.cli.backup.folder.notes import Notes
from node.cli.backup.folder.opening import reading
from node.cli.backup.folder.proof import outline_of
from node.cli.backup.folder.tables import KINDS, Table
from node.cli.backup.prune.retention import Keep, Protected, protected
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.errors import CommandError, Exit
from node.common.text.wording import SHOWN_MAX, some
from node.protocol.model.ids import RepoId

CONDEMNED_MAX = 5000
"""How many files a pruner announces at a time."""
GIVEN_UP_MAX = 100
"""How many backups a printed command gives up. A takeover may leave months of them behind."""
ATTEMPTS_MAX = 5
"""How often a pruner starts over because another one has removed what it was reading."""


@dataclass(frozen=True, slots=True)
class Pruned:
    """What pruning has removed, or would remove."""

    removed: list[int] = field(default_factory=list)
    kept: list[int] = field(default_factory=list)
    protected: list[Protected] = field(default_factory=list)
    last_copies: list[str] = field(default_factory=list)
    """The repositories that only the removed backups had."""
    files: int = 0
    size_bytes: int = 0


def prune_backups(
    where: Path | Destination, keep: Keep, give_up: Collection[int] = (), *, dry_run: bool = False
) -> tuple[Pruned, list[str]]:
    """Keeps what ``keep`` asks for, and the protected backups that are not given up.
    Returns the result and its ``notices``."""
    try:
        with reading(where, alone=not dry_run) as folder:
            pruned = remove_old(folder, keep, give_up, dry_run=dry_run)
            return pruned, list(notices(folder, pruned.protected, pruned.last_copies))
    except OSError as error:
        raise CommandError(
            f"{where} cannot be pruned: {error.strerror}; check the folder, and run it again"
        ) from error


def remove_old(
    folder: BackupSet, keep: Keep, give_up: Collection[int] = (), *, dry_run: bool = False
) -> Pruned:
    """Removes nothing if the files of the remaining backups cannot be determined.
    Raises ``CommandError``, ``OSError`` and ``BucketFailed``."""
    if not (dry_run or folder.store.can_delete()):
        raise CommandError(
            f"these credentials may not delete in {folder} (s3:DeleteObject); "
            "run gitquorum backup prune with credentials that may"
        )
    for attempts_left in reversed(range(ATTEMPTS_MAX)):
        pruning = _Pruning(folder, give_up)
        try:
            pruned = pruning.plan(keep)
        except CommandError:
            if not (attempts_left and pruning.is_outdated()):
                raise
        else:
            if not (attempts_left and pruning.is_outdated()):
                break
    if not dry_run:
        pruning.remove(pruned)
    return pruned


class _Pruning:
    """Works from one listing of the backups. It never removes a backup that is newer than that."""

    def __init__(self, folder: BackupSet, give_up: Collection[int]) -> None:
        self._folder = folder
        self._give_up = give_up
        self._slots = folder.slots()
        self._numbers = [number for number, at in self._slots.items() if at is not None]
        self._last_slot = max(self._slots, default=0)
        self._needed: DiskMap[str, bool] = disk_set()
        """The stored names of first generations."""
        self._examined: DiskMap[str, bool] = disk_set()
        """The records and snapshots whose files are in ``_needed``."""
        self._pages: DiskMap[str, bool] = disk_set()
        """The digests of the needed pages. The files of their rows are in ``_needed``."""
        self._unneeded: Mapping[str, int] = {}
        folder.store.refresh()
        folder.damage.load()

    def is_outdated(self) -> bool:
        """Whether another pruner has removed a backup, which may have seemed damaged here."""
        return not set(self._numbers) <= set(self._folder.numbers())

    def plan(self, keep: Keep) -> Pruned:
        folder = self._folder
        rest = self._not_given_up()
        number = rest[-1]
        try:
            wanted = keep.among(folder, rest)
            reasons = protected(folder, rest, wanted)
            kept = sorted({*wanted, *(each.number for each in reasons)})
            for number in kept:
                self._add_needed(backup_file(number))
        except Damaged as error:
            advice = self._how_to_remove(number, keep)
            raise CommandError(
                f"{error}; see: gitquorum backup verify {folder.quoted}; {advice}"
            ) from error
        self._need_pages()
        self._check_readable(keep)
        removed = [number for number in self._numbers if number not in kept]
        self._unneeded = DiskMap(int, self._find_unneeded())
        manifests = set(map(backup_file, removed))
        size_bytes = sum(size for _, size in self._unneeded.items())
        size_bytes += sum(
            each.size_bytes for each in folder.records.entries("backups") if each.name in manifests
        )
        last_copies = _last_copies(folder, removed)
        return Pruned(removed, kept, reasons, last_copies, len(self._unneeded), size_bytes)

    def _how_to_remove(self, number: int, keep: Keep) -> str:
        options = " ".join(f"--give-up {each}" for each in (*self._give_up, number))
        return (
            f"to remove backup {number}, run: "
            f"gitquorum backup prune {self._folder.quoted} {keep.options} {options}"
        )

    def _check_readable(self, keep: Keep) -> None:
        """An object that the bucket does not deliver may hold a reason to keep a backup. It counts
        as lost only if its backup is given up, or a verification has noted it too."""
        folder = self._folder
        manifests = {folder.records.stored_name(backup_file(each)): each for each in self._numbers}
        for name in sorted(folder.store.unreadable):
            number = manifests.get(name)
            if number is not None and number not in self._give_up:
                advice = self._how_to_remove(number, keep)
            elif name.startswith("files/") and name not in folder.stored.suspected:
                advice = f"first run: gitquorum backup verify {folder.quoted}"
            else:
                continue
            raise CommandError(f"the bucket cannot deliver {name}, so nothing is removed; {advice}")

    def _not_given_up(self) -> list[int]:
        folder = self._folder
        newest = max(self._numbers, default=0)
        for number in self._give_up:
            if number > newest and given_up_file(number) not in folder.given_up():
                raise CommandError(
                    f"there is no backup {number}; see: gitquorum backup list {folder.quoted}",
                    Exit.NOT_FOUND,
                )
        rest = [number for number in self._numbers if number not in self._give_up]
        if not rest:
            raise CommandError(
                "--give-up would leave no backup; to remove all, delete the folder", Exit.USAGE
            )
        return rest

    def _add_needed(self, record: str) -> None:
        """Raises ``Damaged``."""
        if record in self._examined:
            return
        folder = self._folder
        backup = folder.paged(record)
        pages = self._pages
        for table in backup.tables or ():
            self._need(file_of(table, "table"))
        if backup.keys_file:
            self._need(file_of(backup.keys_file, "keys"))
        for key, saved in _rows(backup.repositories, pages):
            self._add_entry(backup, key, saved)
        deque(_rows(backup.names, pages) if backup.is_paged else (), maxlen=0)
        checkpoint = backup.checkpoint
        for root in (checkpoint.feeds.copies, checkpoint.pending) if checkpoint else ():
            # A run that misses one of these pages only compares everything.
            deque(Table(folder.stored, Raw, root).walk(pages, lost=[]), maxlen=0)
        self._examined[record] = True

    def _need_pages(self) -> None:
        for digest in self._pages:
            for kind in KINDS:
                self._need(file_of(digest, kind))

    def _add_entry(self, backup: Backup, key: RepoId, saved: Saved) -> None:
        for file in saved.files:
            self._need(file)
        if saved.bundled:
            self._need(saved.bundled.file)
        if saved.tags:
            deque(Table(self._folder.stored, Raw, saved.tags.root).walk(self._pages), maxlen=0)
        if saved.snapshot not in self._examined:
            for file in (saved.outline or outline_of(self._folder, backup, key)).files:
                self._need(file)
            self._examined[saved.snapshot] = True

    def _need(self, file: str) -> None:
        self._needed[self._folder.stored.stored_name(file)] = True

    def _find_unneeded(self) -> Iterator[tuple[str, int]]:
        """In a bucket, a file that is newer than all backups may belong to a run in progress.
        Leaving it only saves that run from starting over, so safety does not rest on the times."""
        newest_at = max(at for at in self._slots.values() if at is not None)
        for entry in self._folder.stored.entries():
            is_recent = self._folder.store.is_shared and entry.modified_at > newest_at
            if not is_recent and first_generation(entry.name) not in self._needed:
                yield entry.name, entry.size_bytes

    def remove(self, pruned: Pruned) -> None:
        folder = self._folder
        self._remove_manifests(pruned)
        # Otherwise a removed backup could reappear after a power cut, without its files.
        folder.store.sync("backups")
        for batch in batched(self._unneeded, CONDEMNED_MAX, strict=False):
            self._remove_files(batch)
        Notes(folder).keep_only(folder.numbers())
        folder.damage.remove_outdated(self._needed)
        markers = folder.given_up()
        for summary in folder.summaries() if markers else ():
            with suppress(Damaged):
                copies = folder.manifest(backup_file(summary.number)).only_copies or ()
                markers -= {given_up_file(copy.number) for copy in copies}
        for marker in markers:
            folder.records.delete(marker)

    def _remove_manifests(self, pruned: Pruned) -> None:
        """In a bucket, the last number and contested ones stay taken."""
        folder = self._folder
        store = folder.store
        taken = {self._last_slot, *folder.others.contested()} if store.is_shared else set()
        for number in pruned.removed:
            manifest = folder.records.stored_name(backup_file(number))
            if number in self._give_up:
                store.mark(folder.records.stored_name(given_up_file(number)), manifest)
            if number in taken:
                store.overwrite(manifest, TOMBSTONE)
            else:
                store.delete(manifest)
        for claim, number in folder.others.claims().items():
            if number <= self._last_slot and number not in pruned.kept:
                folder.records.delete(claim)

    def _remove_files(self, names: Sequence[str]) -> None:
        folder = self._folder
        if not folder.store.is_shared:
            for name in names:
                folder.store.delete(name)
            return
        try:
            with folder.others.condemning(names):
                self._add_newcomers()
                for name in names:
                    if first_generation(name) not in self._needed:
                        folder.store.delete(name)
        except Damaged as error:
            raise CommandError(f"{error}; see: gitquorum backup verify {folder.quoted}") from error

    def _add_newcomers(self) -> None:
        """Adds the files of the runs that have claimed or added a backup since the listing. A run
        whose claim cannot be read has lost its tables, and will start over.

        A run may take its entries from a backup that another pruner removes before it is read here.
        So this repeats until the records have stayed the same while they were read."""
        folder = self._folder
        read = None
        while (listed := (folder.others.claims(), folder.numbers())) != read:
            self._add_records(*listed)
            read = listed
        self._need_pages()

    def _add_records(self, claims: Mapping[str, int], numbers: Sequence[int]) -> None:
        folder = self._folder
        folder.store.refresh()
        for claim, number in claims.items():
            try:
                if number > self._last_slot:
                    self._add_needed(claim)
            except NewerFormat:
                raise
            except Damaged as error:
                if error.file in folder.store.unreadable:
                    raise
        for number in numbers:
            try:
                if number > self._last_slot:
                    self._add_needed(backup_file(number))
            except Damaged:
                if number in folder.numbers():
                    raise


def notices(
    folder: BackupSet, reasons: Collection[Protected], last_copies: Sequence[str]
) -> Iterator[str]:
    """Yields the lines that say which backups are protected and how to end that, and which
    repositories no backup has now."""
    if last_copies:
        yield f"only the removed backups had: {some(last_copies)}"
    yield from map(str, list(reasons)[:SHOWN_MAX])
    if len(reasons) > SHOWN_MAX:
        yield f"and {len(reasons) - SHOWN_MAX:,} more; --json lists them all"
    if any(
        each.reason in ("behind", "diverged", "missing", "unfinished", "large files")
        for each in reasons
    ):
        yield f"to restore it, run: gitquorum restore {folder.quoted}"
    interrupted = Notes(folder).interrupted() if reasons else {}
    for number in (
        each.number
        for each in reasons
        if each.reason == "interrupted" and interrupted.get(each.number)
    ):
        yield f"to finish that restore, run: {interrupted[number]}"
    numbers = sorted({each.number for each in reasons})
    if numbers:
        options = " ".join(f"--give-up {number}" for number in numbers[:GIVEN_UP_MAX])
        yield (
            f"to lose it for good, run: gitquorum backup prune {folder.quoted} --keep "
            f"{len(folder.numbers())} {options}"
        )


def _last_copies(folder: BackupSet, removed: Collection[int]) -> list[str]:
    """Returns the names of the repositories that no remaining backup has, by ID or by name."""
    staying: DiskMap[str, bool] = disk_set()
    leaving: DiskMap[str, str] = DiskMap(str)
    pages: DiskMap[str, bool] = disk_set()
    numbers = folder.numbers()[::-1] if removed else []
    # The remaining backups come first, so that only the other pages of a removed one are read.
    for number in sorted(numbers, key=removed.__contains__):
        with suppress(Damaged):
            backup = folder.paged(backup_file(number))
            for key, _ in _rows(backup.repositories, pages):
                if key in backup.outposts:
                    continue
                if number in removed:
                    leaving.setdefault(key, backup.key_of(key))
                else:
                    staying.update({key: True, backup.key_of(key): True})
    return sorted(
        {name for key, name in leaving.items() if key not in staying and name not in staying}
    )


def _rows[Value](
    table: Mapping[RepoId, Value], pages: MutableMapping[str, bool]
) -> Iterable[tuple[RepoId, Value]]:
    """Skips the rows of the ``pages`` that were read before, and adds the others there."""
    return table.walk(pages) if isinstance(table, Table) else table.items()
