"""Removes old backups, and then the files that no remaining backup refers to.

Pruning writes no data, so it works on a full disk. It may be killed at any point: a backup leaves
the list durably before any of its files is removed, and the next run removes the files that are
left.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from node.backup.folder import Damaged, Folder, backup_file, file_of, needed_by, reading
from node.backup.notes import Notes
from node.backup.proof import value_of
from node.backup.retention import Protected, protected
from node.client.disk_map import DiskMap, disk_set
from node.client.errors import CommandError, Exit
from node.client.wording import SHOWN_MAX, some
from node.storage.files import fsync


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
    path: Path, keep: int, give_up: Collection[int] = (), *, dry_run: bool = False
) -> Pruned:
    """Keeps the last ``keep`` backups, and the protected ones that are not given up."""
    try:
        with reading(path, alone=not dry_run) as folder:
            return remove_old(folder, keep, give_up, dry_run=dry_run)
    except OSError as error:
        raise CommandError(
            f"{path} cannot be pruned: {error.strerror}; check the folder, and run it again"
        ) from error


def remove_old(
    folder: Folder, keep: int, give_up: Collection[int] = (), *, dry_run: bool = False
) -> Pruned:
    """Removes nothing if the files of the remaining backups cannot be determined.
    Raises ``CommandError`` and ``OSError``."""
    numbers = folder.numbers()
    unknown = [
        each for each in give_up if each > numbers[-1] and not folder.given_up(each).exists()
    ]
    if unknown:
        raise CommandError(
            f"there is no backup {unknown[0]}; see: gitquorum backup verify {folder.quoted}",
            Exit.NOT_FOUND,
        )
    rest = [number for number in numbers if number not in give_up]
    if not rest:
        raise CommandError(
            "--give-up would leave no backup; to remove all, delete the folder", Exit.USAGE
        )
    needed: DiskMap[str, bool] = disk_set()
    number = rest[-1]
    try:
        reasons = protected(folder, rest, keep)
        kept = sorted({*rest[-keep:], *(each.number for each in reasons)})
        for number in kept:
            _add_needed(folder, number, needed)
    except Damaged as error:
        options = " ".join(f"--give-up {each}" for each in (*give_up, number))
        advice = (
            f"to remove backup {number}, run: "
            f"gitquorum backup prune {folder.quoted} --keep {keep} {options}"
        )
        raise CommandError(
            f"{error}; see: gitquorum backup verify {folder.quoted}; {advice}"
        ) from error
    removed = [number for number in numbers if number not in kept]
    unneeded = DiskMap(
        int, ((file, _size(folder.path / file)) for file in folder.files() if file not in needed)
    )
    size_bytes = sum(size for _, size in unneeded.items()) + sum(
        _size(folder.path / backup_file(each)) for each in removed
    )
    pruned = Pruned(
        removed, kept, reasons, _last_copies(folder, removed), len(unneeded), size_bytes
    )
    if not dry_run:
        _remove(folder, pruned, give_up, unneeded)
    return pruned


def notices(
    path: Path, reasons: Collection[Protected], last_copies: Sequence[str]
) -> Iterator[str]:
    """Yields the lines that say which backups are protected and how to end that, and which
    repositories no backup has now."""
    folder = Folder(path)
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
    interrupted = Notes(folder).interrupted()
    for number in (
        each.number
        for each in reasons
        if each.reason == "interrupted" and interrupted.get(each.number)
    ):
        yield f"to finish that restore, run: {interrupted[number]}"
    numbers = sorted({each.number for each in reasons})
    if numbers:
        options = " ".join(f"--give-up {number}" for number in numbers[:SHOWN_MAX])
        yield (
            f"to lose it for good, run: gitquorum backup prune {folder.quoted} --keep "
            f"{len(folder.numbers())} {options}"
        )


def _add_needed(folder: Folder, number: int, needed: DiskMap[str, bool]) -> None:
    backup = folder.backup(number)
    needed.update((file_of(table, "table"), True) for table in backup.tables or ())
    for key, saved in backup.repositories.items():
        file = file_of(saved.snapshot, "snapshot")
        if file not in needed:
            needed[file] = True
            needed.update((each, True) for each in needed_by(value_of(folder, backup, key)))


def _last_copies(folder: Folder, removed: Collection[int]) -> list[str]:
    """Returns the names of the repositories that no remaining backup has, by ID or by name."""
    staying: DiskMap[str, bool] = disk_set()
    leaving: DiskMap[str, str] = DiskMap(str)
    for number, backup in folder.newest_first() if removed else ():
        for key in (key for key in backup.repositories if key not in backup.outposts):
            if number in removed:
                leaving.setdefault(key, backup.key_of(key))
            else:
                staying.update({key: True, backup.key_of(key): True})
    return sorted(
        {name for key, name in leaving.items() if key not in staying and name not in staying}
    )


def _remove(
    folder: Folder, pruned: Pruned, give_up: Collection[int], unneeded: Mapping[str, int]
) -> None:
    for number in pruned.removed:
        if number in give_up:
            (folder.path / backup_file(number)).replace(folder.given_up(number))
        else:
            (folder.path / backup_file(number)).unlink()
    # Otherwise a removed backup could reappear after a power cut, without its files.
    fsync(folder.path / "backups")
    for file in unneeded:
        (folder.path / file).unlink()
    (folder.path / "partial" / "file").unlink(missing_ok=True)
    Notes(folder).keep_only(pruned.kept)
    markers = set(folder.path.glob("backups/*.given-up"))
    if markers:
        listed = {
            folder.given_up(copy.number)
            for _, backup in folder.newest_first()
            for copy in backup.only_copies or ()
        }
        for marker in markers - listed:
            marker.unlink()


def _size(file: Path) -> int:
    return file.lstat().st_size
