"""Reads a backup's accounts and rights, and gives them the names that their owners and repositories
have on the cluster."""

import json
from collections.abc import Iterator, Mapping
from typing import cast

from node.cli.backup.folder.backup_set import Backup, BackupSet
from node.cli.backup.folder.objects import objects_of
from node.cli.backup.folder.proof import value_of
from node.cli.backup.restore import hooks
from node.cli.backup.restore.identity import is_from
from node.cli.backup.restore.owners import Owners
from node.cli.backup.restore.restored import Renamed, RestoredRepositories
from node.cli.backup.source import Source
from node.cli.client import renames
from node.cli.client.disk_map import DiskMap
from node.cli.client.patches import GIVING, as_stored, possible_of
from node.common.answers.records import ShownRecord
from node.common.crypto.fingerprints import fingerprint_of_line
from node.migrations.hooks import as_migrated
from node.protocol.model.ids import RepoId
from node.records.access.log import by_part
from node.records.access.records import ACCESS_REPOSITORY, NOT_EXPORTED, name_of
from node.records.catalog.repositories import is_right


class SavedRights:
    """See ``Rights`` for the arguments. Raises ``Damaged`` and ``CommandError``."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        backup: Backup,
        records: Mapping[str, ShownRecord],
        present: Mapping[str, ShownRecord],
        *,
        restored: RestoredRepositories | None,
        trust_names: bool,
        moved: tuple[str, str] | None,
        writes_back: bool,
    ) -> None:
        self._backup = backup
        self.present = present
        """The cluster's records when this object was made."""
        names = map(backup.key_of, backup.repositories)
        self.owners = Owners(
            records,
            present,
            names,
            lambda: not writes_back and is_from(folder, backup, source),
        )
        self.records = renames.in_present_names(self.owners.records(records), present)
        self.unsure = set(map(self.name_of, backup.unsure))
        if writes_back and trust_names:
            self.unsure.clear()
        ids = ((self.name_of(key), key) for key in backup.repositories)
        self.ids: DiskMap[str, RepoId] = DiskMap(RepoId, ids)
        found = restored.renamed(backup, self.owners) if restored else {}
        self.copies: dict[str, Renamed] = {self.name_of(key): each for key, each in found.items()}
        """The saved repositories that were restored, and then renamed or deleted."""
        names_now = self._follow_copies()
        if moved is not None:
            self._move(*moved)

        self.removed = {
            name for name, record in self.records.items() if record.get("kind") == "removed"
        }
        followed = hooks.following(self.records, names_now, ())
        due = followed if writes_back else self._after_transfers(names_now)
        self.records |= followed
        possible, _ = possible_of(due, due.keys(), self.removed)
        tombstones = {name: self.records[name] for name in self.removed}
        self.wanted = tombstones | as_migrated(as_stored(possible), self.present)
        """The records as a restore may write them."""
        self.keys_left_out = self._leave_out_taken_keys()

    def name_of(self, key: RepoId) -> RepoId:
        """Returns the lower-case name of a saved repository, with the name that its owner has on
        this cluster."""
        return self.owners.repository(self._backup.key_of(key))

    def name_now(self, name: RepoId) -> RepoId:
        """Returns the present name of the repository that was restored under this one.
        It is empty if that repository was deleted."""
        return self.copies[name].name if name in self.copies else name

    def _follow_copies(self) -> dict[str, str]:
        """Gives the saved records the names that their repositories have now, and returns those.
        A record gets none if its repository was deleted, or if one of the others has its name."""
        names: dict[str, str] = {each.name: "" for each in self.copies.values()}
        names |= {name: each.name for name, each in self.copies.items()}
        self.records = dict(_with_keys(self.records, names))
        if names:
            self.ids = DiskMap(RepoId, _with_keys(self.ids, names))
        self.unsure = {RepoId(names.get(name, name)) for name in self.unsure}
        return names

    def _after_transfers(self, names_now: Mapping[str, str]) -> dict[str, ShownRecord]:
        """Returns the saved records without what a transfer would have removed from them."""
        transferred = {
            each.name for each in self.copies.values() if each.was_transferred(self.owners)
        }
        due = hooks.following(self.records, names_now, transferred)
        for name in transferred & due.keys():
            rest = {field: value for field, value in due[name].items() if field not in GIVING}
            due[name] = cast("ShownRecord", rest)
        return due

    def _move(self, saved_name: str, new_name: str) -> None:
        """Gives a saved record the name under which its repository is restored."""
        old = self.name_now(self.owners.repository(saved_name))
        new = self.owners.chosen(new_name)
        saved = {name: record for name, record in self.records.items() if name not in (old, new)}
        if old in self.records:
            saved[new] = self.records[old]
        self.records = saved
        self.unsure = {RepoId(new)} if old in self.unsure else set()

    def _leave_out_taken_keys(self) -> list[str]:
        """Skips SSH keys that already have another owner.
        The new cluster's admin may have reused an old account's key (S3)."""
        holders = {
            fingerprint_of_line(key["key"]): name
            for name, each in self.present.items()
            for key in each.get("keys", {}).values()
        }
        said = []
        for name, record in self.wanted.items():
            for label, key in list(record.get("keys", {}).items()):
                holder = holders.get(fingerprint_of_line(key["key"]), name)
                if holder != name:
                    del record["keys"][label]
                    said.append(f"the SSH key {name}/{label} is left out, because {holder} has it")
            if record.get("keys") == {}:
                del record["keys"]
        return said


def saved_records(folder: BackupSet, backup: Backup) -> dict[str, ShownRecord]:
    if ACCESS_REPOSITORY.key not in backup.repositories:
        return {}
    register = value_of(folder, backup, ACCESS_REPOSITORY.key)
    oids = {name_of(tag): str(ref.oid) for tag, ref in register.refs.items() if is_right(tag)}
    entries = by_part((tag, ref.oid) for tag, ref in register.refs.items())
    with objects_of(folder, register) as objects:
        blobs = objects.blobs(list(oids.values()))
        saved = dict(zip(oids, map(json.loads, blobs), strict=True))
        for record in saved.values():
            for field in NOT_EXPORTED:
                record.pop(field, None)
            for field, part in record.pop("parts", {}).items():
                keys = entries.get(part["id"], {})
                blobs = objects.blobs([str(oid) for oid in keys.values()])
                record[field] = dict(zip(keys, map(json.loads, blobs), strict=True))
    return saved


def _with_keys[Value](
    items: Mapping[str, Value], names: Mapping[str, str]
) -> Iterator[tuple[str, Value]]:
    """Replaces the keys that are in ``names``, and drops those whose new name is empty."""
    renamed = ((names.get(name, name), value) for name, value in items.items())
    return ((name, value) for name, value in renamed if name)
