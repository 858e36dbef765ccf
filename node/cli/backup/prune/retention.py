"""The one rule for which backups stay: those that ``Keep`` asks for, and those that are protected
because they have the only copy of something. A schedule also keeps every backup that was made by
hand, and does not count those among its own.

It reads only the folder, and orders backups by number. A backup's time only says which hour, day
and month it stands for, and is never compared with a clock. So a wrong time takes up one place, and
nothing is removed because backups have stopped.

In a bucket, a backup also stands for the time at which the bucket received it. A stolen node can
invent the first time, but not that one. Copying the bucket changes only that one.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Literal

from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    Damaged,
    NewerFormat,
    OnlyCopy,
    Reason,
    Summary,
    backup_file,
    file_of,
)
from node.cli.backup.folder.notes import Notes
from node.cli.backup.folder.proof import outline_of
from node.cli.backup.prune.origin import was_scheduled
from node.protocol.model.ids import RepoId

Why = (
    Reason | Literal["incomplete", "interrupted", "newer format", "lists only copies", "superseded"]
)

_UNTIL_NEXT_BACKUP = ("incomplete", "lists only copies")
_SENTENCES: dict[Why, str] = {
    "behind": "it has changes to {} that the cluster lacks",
    "diverged": "it has changes to {} that the cluster lacks",
    "missing": "it has {}, which the cluster has lost",
    "unfinished": "the restore of {} from it has not finished",
    "large files": "it has large files of {} that the cluster lacks",
    "unverified": "the cluster could not show that it still has the history of {}",
    "incomplete": "it has the last complete copy of {}",
    "interrupted": "a restore from it was interrupted",
    "newer format": "a newer version of gitquorum has made it",
    "lists only copies": "it records which backup has the only copy of {}",
    "superseded": "it has a state that a takeover has left behind",
}


@dataclass(frozen=True, slots=True)
class Keep:
    """How many of the last backups stay, and for how many hours, days and months one each.
    Periods are in UTC, and those without a backup do not count. The newest backup always stays."""

    last: int = 0
    hourly: int = 0
    daily: int = 0
    monthly: int = 0
    manual: bool = False
    """Whether all backups that were made by hand stay too."""

    @staticmethod
    def of_schedule(counts: Mapping[str, int]) -> Keep:
        return Keep(**counts, manual=True)

    @property
    def options(self) -> str:
        counts = {
            "--keep": self.last,
            "--keep-hourly": self.hourly,
            "--keep-daily": self.daily,
            "--keep-monthly": self.monthly,
        }
        return " ".join(f"{option} {count}" for option, count in counts.items() if count)

    def among(self, folder: BackupSet, numbers: Sequence[int], next_at: str = "") -> set[int]:
        needs_manifests = self.manual or self.hourly or self.daily or self.monthly
        summaries = folder.summaries() if needs_manifests else []
        backups = [each for each in summaries if each.number in numbers]
        manual = {each.number for each in backups if self.manual and each.scheduled is False}
        counted = [number for number in numbers if number not in manual]
        dated = [each for each in backups if each.number not in manual]

        kept = manual.union(counted[-max(1, self.last) :], self._by_period(dated, next_at))
        if folder.store.is_shared and dated:
            kept.update(self._by_period(_as_received(folder, dated), next_at))
        # This reads a backup's accounts, so it is done only for those that would go.
        unmarked = [each for each in dated if each.scheduled is None and each.number not in kept]
        if self.manual:
            kept.update(each.number for each in unmarked if not was_scheduled(folder, each))
        return kept

    def displaced(self, folder: BackupSet, at: datetime) -> list[int]:
        """Returns the backups that go once a complete one is added at this time, in UTC.
        Raises ``Damaged``."""
        numbers = folder.numbers()
        kept = self.among(folder, [*numbers, numbers[-1] + 1], at.isoformat())
        reasons = protected(folder, numbers, kept)
        kept.update(each.number for each in reasons if each.reason not in _UNTIL_NEXT_BACKUP)
        return [number for number in numbers if number not in kept]

    def was_applied_today(self, folder: BackupSet, only_copies: Collection[int]) -> bool:
        """Whether a schedule has made an earlier backup on the day of its newest one, and all that
        should have been removed then is gone. The backups with ``only_copies`` stay in any case."""
        scheduled = [each for each in folder.summaries() if each.scheduled]
        today = [each.number for each in scheduled if each.at[:10] == scheduled[-1].at[:10]]
        if len(today) < 2:
            return False
        numbers = [number for number in folder.numbers() if number <= today[0]]
        return self.among(folder, numbers).union(only_copies).issuperset(numbers)

    def _by_period(self, backups: Sequence[Summary], next_at: str) -> Iterator[int]:
        """A backup that is yet to be made at ``next_at`` takes the place of its period."""
        counts = {"YYYY-MM-DDTHH": self.hourly, "YYYY-MM-DD": self.daily, "YYYY-MM": self.monthly}
        for period, count in counts.items():
            if not next_at:
                yield from _one_per_period(backups, period, count)
            elif count:
                taken = next_at[: len(period)]
                others = [each for each in backups if not each.at.startswith(taken)]
                yield from _one_per_period(others, period, count - 1)


def _as_received(folder: BackupSet, backups: Sequence[Summary]) -> list[Summary]:
    """Dates the backups by the bucket's clock."""
    times = folder.slots()
    return [
        replace(each, at=datetime.fromtimestamp(received_at, UTC).isoformat())
        for each in backups
        if (received_at := times.get(each.number)) is not None
    ]


def _one_per_period(backups: Sequence[Summary], period: str, count: int) -> list[int]:
    """Chooses each period's newest backup, but prefers a complete one."""
    chosen: dict[str, Summary] = {}
    for backup in reversed(backups):
        key = backup.at[: len(period)]
        if key not in chosen or (backup.is_complete and not chosen[key].is_complete):
            chosen[key] = backup
    return [each.number for each in chosen.values()][:count]


@dataclass(frozen=True, slots=True)
class Protected:
    """One reason to keep a backup.
    ``repository`` is empty if the reason concerns the whole backup."""

    number: int
    repository: str
    reason: Why

    @staticmethod
    def of(copy: OnlyCopy) -> Protected:
        if copy.superseded:
            return Protected(copy.number, "", "superseded")
        return Protected(copy.number, copy.name, copy.reason)

    def as_json(self) -> dict[str, Any]:
        return {"number": self.number, "repository": self.repository, "reason": self.reason}

    def __str__(self) -> str:
        return (
            f"backup {self.number} is protected: {_SENTENCES[self.reason].format(self.repository)}"
        )


def protected(folder: BackupSet, numbers: Sequence[int], kept: Collection[int]) -> list[Protected]:
    """Returns the reasons to keep more of these backups than ``kept``. Raises ``Damaged``."""
    old = [number for number in numbers if number not in kept]
    if not old:
        return []
    newest = folder.paged(backup_file(numbers[-1]))
    found = list(_only_copies(folder))
    found += (Protected(number, "", "interrupted") for number in Notes(folder).interrupted())
    found += (Protected(number, "", "newer format") for number in old if _is_newer(folder, number))
    if not newest.lineage:
        found += (Protected(number, "", "superseded") for number in Notes(folder).superseded())
    found += _last_complete(folder, newest, numbers[:-1])
    return sorted(
        {each for each in found if each.number in old},
        key=lambda each: (each.number, each.repository, each.reason),
    )


def complete_copy(folder: BackupSet, backup: Backup, name: RepoId) -> bool:
    """Whether the backup has a repository of this name that can be restored."""
    return any(
        backup.key_of(key) == name and _is_complete(folder, backup, key)
        for key in backup.repositories
    )


def _only_copies(folder: BackupSet) -> Iterator[Protected]:
    """Follows the newest list of only copies. An older program may have added backups without a
    list since, so the backup that has the list must stay too."""
    for number, backup in folder.newest_first(paged=True):
        if backup.only_copies is not None:
            for copy in folder.only_copies(backup):
                yield Protected.of(copy)
                yield Protected(number, copy.name, "lists only copies")
            return


def _is_newer(folder: BackupSet, number: int) -> bool:
    try:
        folder.manifest(backup_file(number))
    except Damaged as error:
        return isinstance(error, NewerFormat)
    return False


def _last_complete(
    folder: BackupSet, newest: Backup, earlier: Sequence[int]
) -> Iterator[Protected]:
    """Finds the last complete copy of each repository that the newest backup has only in part. A
    restore or a recovery may have changed its ID, and a rename its name, so either identifies
    it."""
    partial = (key for key in newest.repositories if not _is_complete(folder, newest, key))
    wanted = {key: newest.key_of(key) for key in (*newest.missed, *partial)}
    if not wanted:
        return
    for number, backup in folder.newest_first():
        if number not in earlier:
            continue
        ids_by_name = {name: key for key, name in wanted.items()}
        for key in backup.repositories:
            sought = key if key in wanted else ids_by_name.get(backup.key_of(key))
            if sought in wanted and _is_complete(folder, backup, key):
                name = wanted.pop(sought)
                yield Protected(number, name, "incomplete")
        if not wanted:
            return


def _is_complete(folder: BackupSet, backup: Backup, key: RepoId) -> bool:
    """Whether a restore would return the repository with its rights. Large files do not count,
    because all backups share them: a file that one backup lists and lacks is in no other."""
    with suppress(Damaged):
        outline = outline_of(folder, backup, key)
        whole = all(folder.stored.has(file, size) for file, size in outline.packs.items())
        has_snapshot = folder.stored.has(file_of(backup.repositories[key].snapshot, "snapshot"))
        return whole and has_snapshot and key not in backup.unsure and not outline.unfinished
    return False
