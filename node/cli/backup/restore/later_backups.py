"""Keeps closed what was closed after the backup that is being restored, as far as the folder's
later backups record it.

The last backup that can be read decides, so access that an admin has given again counts as open. A
rollback or a takeover splits the history of the accounts. The last backup of the part that was left
behind then counts too.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from node.cli.backup.folder.backup_set import Backup, BackupSet, Damaged
from node.cli.backup.folder.objects import lists_in
from node.cli.backup.restore.narrowing import LaterRights, narrowed, with_lockouts
from node.cli.backup.restore.omissions import surplus
from node.cli.backup.restore.report import Order
from node.cli.backup.restore.saved_rights import saved_records
from node.cli.backup.source import Source
from node.cli.client.disk_map import DiskMap
from node.cli.client.progress import Reporter
from node.cli.client.records import renames_in
from node.common.answers.records import ShownRecord
from node.protocol.model.ids import RepoId
from node.records.access.records import ACCESS_REPOSITORY, as_json
from node.records.catalog.recovery_edits import may_succeed
from node.records.catalog.repositories import Lists


@dataclass(slots=True)
class Closed:
    """A backup's records, with and without the access that was closed later."""

    saved: Mapping[str, ShownRecord]
    records: dict[str, ShownRecord]
    transferred: dict[RepoId, str] = field(default_factory=dict)
    """Maps the saved IDs of repositories that have got another owner to their later names."""

    @staticmethod
    def nothing_of(saved: dict[str, ShownRecord]) -> Closed:
        return Closed(saved, saved)

    def still_closed(self, present: Mapping[str, ShownRecord]) -> Iterator[str]:
        """Yields the access that was taken out, unless the cluster has it from an earlier run."""
        for name, record in sorted(self.records.items()):
            is_new = record.get("disabled") and not self.saved[name].get("disabled")
            if is_new and present.get(name, {}).get("disabled"):
                yield f"{name}: the account is disabled"
        lacking = set(surplus(self.saved, present))
        yield from (each for each in surplus(self.saved, self.records) if each in lacking)


class _Later(NamedTuple):
    backup: Backup
    records: Mapping[str, ShownRecord]
    lists: Lists


class LaterBackups:
    """Methods raise ``CommandError``. A damaged later backup is only a warning."""

    def __init__(self, source: Source, folder: BackupSet, reporter: Reporter) -> None:
        self._source = source
        self._folder = folder
        self._reporter = reporter
        self._unreadable: set[int] = set()

    def closed(self, order: Order, backup: Backup) -> Closed:
        """Raises ``Damaged`` if ``backup`` itself is."""
        closed = Closed.nothing_of(saved_records(self._folder, backup))
        numbers = [each for each in self._folder.numbers() if each > order.number]
        if not (numbers and closed.saved):
            return closed
        left_behind = self._left_behind()
        # Such a backup is restored to get back the very rights that the later ones lack.
        is_rolled_back = order.number in left_behind and self._is_own(backup)
        for is_former in (False, True):
            part = [each for each in numbers if (each in left_behind) == is_former]
            later = self._last_of(part, backup, writes_back=order.accounts)
            if later and is_rolled_back and not is_former:
                closed.records = with_lockouts(closed.records, later.records)
            elif later:
                _narrow(closed, backup, later)
        return closed

    def _left_behind(self) -> set[int]:
        """Returns the backups whose accounts the cluster of the last one lacks."""
        for _, last in self._folder.newest_first():
            copies = self._folder.only_copies(last)
            return {copy.number for copy in copies if copy.repository == ACCESS_REPOSITORY.key}
        return set()

    def _last_of(self, numbers: list[int], backup: Backup, *, writes_back: bool) -> _Later | None:
        """A restored cluster's own backups count only for ``--accounts``. They lack the rights that
        an interrupted restore has yet to write, and a second run withholds by itself what the
        cluster has revoked (``missing_rights.py``)."""
        ignores_own = not (writes_back or self._is_own(backup))
        for number in reversed(numbers):
            try:
                later = self._folder.backup(number)
                if ignores_own and self._is_own(later):
                    continue
                records = saved_records(self._folder, later)
                if records:
                    access = later.repositories[ACCESS_REPOSITORY.key]
                    return _Later(later, records, lists_in(self._folder, access, later.signers))
            except Damaged as error:
                self._warn(number, error)
        return None

    def _is_own(self, backup: Backup) -> bool:
        return backup.cluster_id == self._source.cluster_id

    def _warn(self, number: int, error: Damaged) -> None:
        if number not in self._unreadable:
            self._unreadable.add(number)
            self._reporter.warning(
                f"access that only backup {number} records as closed may work again: {error}"
            )


def _narrow(closed: Closed, backup: Backup, later: _Later) -> None:
    renames = renames_in(later.records)
    successors = _successors(later.backup)
    is_same_cluster = later.backup.cluster_id == backup.cluster_id
    names: DiskMap[str, str] = DiskMap(str)
    trashed: dict[str, ShownRecord] = {}
    for key in backup.repositories:
        name = backup.key_of(key)
        last_name = _later_name(backup, key, later.backup, successors)
        names[name] = last_name
        listing = later.lists.get(key) if is_same_cluster and not last_name else None
        if listing and listing.state == "trash":
            last_name = listing.key
            settings = as_json(listing.settings, hashes=False) if listing.settings else {}
            trashed[name] = cast("ShownRecord", settings)

        owners = (each.partition("/")[0] for each in (name, last_name or name))
        if len({renames.get(owner, owner) for owner in owners}) > 1:
            closed.transferred.setdefault(key, last_name)
    closed.records = narrowed(closed.records, LaterRights(later.records, names, trashed))


def _successors(later: Backup) -> Mapping[str, RepoId]:
    """Maps the IDs that a recovery has replaced to the new ones, and the names of restored
    repositories to their IDs. Under another name, a restored repository may be only a copy."""
    found: DiskMap[str, RepoId] = DiskMap(RepoId)
    for key, saved in later.repositories.items():
        creation = saved.creation
        if creation and creation.restored_from:
            found.setdefault(later.key_of(key), key)
        elif creation and creation.parent and may_succeed(key, creation.parent):
            found[creation.parent] = key
    return found


def _later_name(
    backup: Backup, key: RepoId, later: Backup, successors: Mapping[str, RepoId]
) -> str:
    """Returns an empty string if the repository was deleted, even if another one has its ID."""
    saved = backup.repositories[key]
    same_id = later.repositories.get(key)
    if same_id and (
        saved.creation == same_id.creation or not (saved.creation and same_id.creation)
    ):
        return later.key_of(key)
    if same_id is None and key in later.missed:
        return later.key_of(key)
    successor = successors.get(key) or successors.get(backup.key_of(key))
    return later.key_of(successor) if successor else ""
