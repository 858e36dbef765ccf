"""Restores accounts and rights. Rights refer to names, and on another cluster a name may belong to
another person.

- **The cluster that was backed up** keeps its records, which are newer. It never reassigns a name
  to another person.
- **A new cluster** gets the saved records. It has no repositories of its own, and at most one
  account: an admin, who is kept. Once the restore has begun, a rerun with the same backup adds
  the rest, whatever was created in between (``missing_rights.py``). A repository that was renamed
  in between gets its rights under the new name, less those that a transfer removes.
- **Any other cluster** keeps its records too. A repository is skipped if an account or group of
  that cluster would own it.

After a rollback, the cluster that was backed up counts as any other, because it may have given a
name to someone else since. ``write_back.py`` replaces its records on request.

The saved records lack the access that a later backup shows as closed (``later_backups.py``). What
an earlier restore has given beyond them is withdrawn (``withdrawal.py``).

Branch protection is restored on all three (``protection.py``). That includes a repository of which
the backup is unsure. The rest of its record gives access, and needs ``write_back`` with trusted
names.
"""

import secrets
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from copy import deepcopy
from functools import cached_property, partial

from node.cli.backup.folder.backup_set import Backup, BackupSet, is_system
from node.cli.backup.folder.keys import has_keys
from node.cli.backup.restore import hooks
from node.cli.backup.restore.comparison import Comparison
from node.cli.backup.restore.identity import RepositoryMatcher, is_from
from node.cli.backup.restore.later_backups import Closed
from node.cli.backup.restore.missing_rights import MissingRights
from node.cli.backup.restore.omissions import losses, omissions
from node.cli.backup.restore.owners import owners_in
from node.cli.backup.restore.protection import Protections
from node.cli.backup.restore.restored import RestoredRepositories
from node.cli.backup.restore.saved_rights import SavedRights, saved_records
from node.cli.backup.restore.withdrawal import (
    Setting,
    closed_to,
    is_in_use,
    patch_between,
    settings_of,
)
from node.cli.backup.source import Source
from node.cli.client import renames
from node.cli.client.disk_map import disk_set
from node.cli.client.errors import CommandError, Exit
from node.cli.client.patches import possible_of, steps_of
from node.cli.client.records import Patch, change, records, renames_in
from node.cli.client.rest import authorization, get
from node.cli.client.restoration import restoration_at
from node.cli.client.writes import Ask
from node.common.answers.access import WhoAmI
from node.common.answers.records import ShownRecord
from node.common.text.wording import counted
from node.migrations.hooks import as_migrated
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RESTORE_KEY_PREFIX
from node.records.access.basis import with_bases
from node.records.access.credentials import operators
from node.records.access.hooks.hooks import PREFIX
from node.records.access.records import ACCESS_REPOSITORY

_CREDENTIALS = ("tokens", "keys", "jobs", "links")


class Rights:
    """Compares the saved access records with the cluster's, and restores them.
    Raises ``Damaged`` and ``CommandError``."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        backup: Backup,
        identity: RepositoryMatcher,
        *,
        closed: Closed | None = None,
        restored: RestoredRepositories | None = None,
        trust_names: bool = False,
        moved: tuple[str, str] | None = None,
        writes_back: bool = False,
    ) -> None:
        """``moved`` is the pair (saved name, new name) when a single repository is restored under a
        new name. Set ``writes_back`` for ``write_back.py``, which repeats the renames that a
        rollback has undone."""
        self.namesakes: set[str] = set()
        """The cluster's own accounts and groups from which ``restore`` has withheld the rights that
        were saved under their names."""
        self.has_written = False
        self._trust_names = trust_names
        self.source = source
        self.folder = folder
        self.backup = backup
        self.identity = identity
        self.closed = closed or Closed.nothing_of(saved_records(folder, backup))
        saved = deepcopy(self.closed.records)
        self._caller = get(source.url, "/whoami").body_as(WhoAmI)
        has_accounts = self._caller.get("access") == "tokens"
        if saved and not has_accounts:
            raise CommandError(
                "the backup is from a cluster with access control, "
                "but this cluster has no access control",
                Exit.USAGE,
            )
        self.same_cluster = _is_same(source, backup)
        """Whether this is the cluster that was backed up."""
        self._present = records(source.url) if has_accounts else {}
        # After a rollback, the backup has the later of two opposite renames.
        if writes_back and not self.same_cluster:
            self._present = renames.without_reversed(self._present, saved)
        self._translated = partial(
            SavedRights,
            source,
            folder,
            backup,
            present=self._present,
            restored=restored,
            trust_names=trust_names,
            moved=moved,
            writes_back=writes_back,
        )
        self.saved = self._translated(saved)
        self.owners = self.saved.owners
        self.comparison = Comparison(
            source, folder, backup, identity, self.saved, self.same_cluster
        )
        trusted = owners_in(self._present) if self.same_cluster or trust_names else ()
        self.protections = Protections(source, self.saved.wanted, self._present, trusted)

        written = hooks.for_new_cluster(self.saved.wanted)
        self._own = {
            name: record
            for name, record in self._present.items()
            if record not in (self.saved.wanted.get(name), written.get(name))
            and not self.protections.wrote(name)
        }
        """The cluster's access records, except those that an earlier restore attempt wrote."""

    @property
    def is_new(self) -> bool:
        """Whether this is a new cluster, which gets the saved records."""
        return (
            not self.same_cluster
            and len(self._own) <= 1
            and all(record.get("admin") for record in self._own.values())
        )

    @cached_property
    def continues(self) -> bool:
        """Whether the cluster was new when a restore of this backup began. Until the takeover, a
        later backup counts too, because the original may add one between two attempts."""
        if self.same_cluster:
            return False
        state = restoration_at(self.source.url)
        if state["cluster_id"] != self.backup.cluster_id:
            return False
        if state["awaits_takeover"] and self.backup.cluster_id:
            return state["backup_at"] <= self.backup.at
        return state["backup_at"] == self.backup.at

    @property
    def has_saved_names(self) -> bool:
        """Whether this is a new cluster, on which every name means what it meant in the backup."""
        return not self._strangers if self.continues else self.is_new

    @cached_property
    def _strangers(self) -> set[str]:
        """The accounts and groups, other than admins, that were created since the restore began."""
        if not self._present:
            return set()
        own = self._missing(self._present).own_owners()
        return {name for name in own if not self._present[name].get("admin")}

    def _missing(self, present: Mapping[str, ShownRecord]) -> MissingRights:
        return MissingRights(self.source, self.saved.wanted, present, self.saved.copies.values())

    @property
    def replaces_another(self) -> bool:
        """Whether this is a new cluster without repositories of its own, which a whole restore
        turns into a copy of the cluster that was backed up."""
        if not self.is_new or is_from(self.folder, self.backup, self.source):
            return False
        saved = disk_set(str(each.position.digest) for _, each in self.backup.repositories.items())
        names = self.source.names()
        snapshots = (
            self.source.snapshot(key) for key, name in names.items() if not is_system(name)
        )
        return all(
            self.source.creation(found[0]).restored_from in saved for found in snapshots if found
        )

    @property
    def by_operator(self) -> bool:
        """Whether the caller is exempt from ``pre_receive`` and the limits on size."""
        if self._caller.get("access") == "open":
            return operators.PREFIX in authorization(self.source.url).get("Authorization", "")
        return self._caller.get("may") == "operator"

    def stranger(self, repository: str) -> str:
        """Returns the repository's owner on this cluster, if that account or group might not be the
        original owner."""
        owner = repository.partition("/")[0]
        owner = self._present.get(owner, {}).get("renamed_to", owner)
        record = self._present.get(owner)
        harmless = (
            self.same_cluster
            or record is None
            or (record.get("admin") and not record.get("grants"))
            or record["kind"] == "removed"
            or (owner not in self._strangers if self.continues else self.is_new)
        )
        return "" if harmless or self._trust_names else owner

    def gets_records(self, other: str) -> bool:
        """Whether the saved records are due. ``other`` is a repository of the cluster's own."""
        return (self.is_new and not other) or self.continues

    def restore(self, restored: AbstractSet[str], other: str) -> str:
        """Restores the records that are due. Returns a summary."""
        if not self.saved.records:
            return "the backup has no accounts"
        if not self.gets_records(other):
            own = "accounts" if not self.is_new else f"repositories ({other})"
            return f"this cluster has {own} of its own, so no accounts or rights were restored"

        present = records(self.source.url)
        missing = self._missing(present)
        namesakes = missing.own_owners() & self.saved.records.keys()
        admins = {name for name in namesakes if present[name].get("admin")}
        removed = {name for name, record in present.items() if record.get("kind") == "removed"}
        state = restoration_at(self.source.url)
        revoked = _CREDENTIALS if state.get("credentials_revoked") else ()

        def due(without: AbstractSet[str]) -> Patch:
            wanted = self._restorable(restored, without)
            patch = {
                name: missing.patch(name, _without_fields(record, revoked))
                for name, record in wanted.items()
            }
            return {
                name: each
                for name, each in patch.items()
                if each is not None and name not in admins
            }

        patch = due(removed)
        if namesakes - admins and not self._trust_names:
            cautious = due(removed | (namesakes - admins))
            if cautious != patch:
                self.namesakes = namesakes - admins
            patch = cautious
        for step in steps_of(patch, present):
            self._write(step)

        said = [
            f"{counted(len(patch), 'record')} of accounts, groups, settings and hooks restored",
            *self.saved.keys_left_out,
        ]
        if revoked:
            said.append("no saved credential is added, because everybody's were revoked")
        for name in sorted(admins):
            said.append(
                f"{name} exists here, so its old tokens do not work; run: "
                f"gitquorum token create NAME --user {name}"
            )
        return "; ".join(said)

    def _restorable(
        self, restored: AbstractSet[str], without: AbstractSet[str]
    ) -> dict[str, ShownRecord]:
        """Returns the saved records that may be written, leaving out the owners in ``without``.
        A hook never passes to an owner or a repository that only shares a name."""
        strangers = without - self.saved.removed

        def is_withheld(pattern: str) -> bool:
            if pattern.partition("/")[0] in strangers:
                return True
            if pattern in restored or pattern.endswith("*"):
                return False
            found = self.source.named(RepoId(pattern))
            if found is None:  # any repository could take the name before the saved one arrives
                return pattern in self.saved.ids and not is_system(pattern)
            return not self.source.creation(found).restored_from

        there = {name for name in self.saved.wanted if name in restored} - self.saved.unsure
        wanted, _ = possible_of(hooks.for_new_cluster(self.saved.wanted), there, without)
        return {
            name: record
            for name, record in wanted.items()
            if not any(map(is_withheld, record.get("repos", ())))
            and (record.get("owned") or record.get("by") not in strangers)
        }

    def _write(self, step: Patch) -> None:
        self.has_written |= bool(step)
        write_step(self.source.url, step)

    def follow_renames(self, restored: Iterable[str], consent: Ask) -> Iterator[tuple[str, str]]:
        """Repeats the renames of owners that were made during the restore, because it has gone on
        using their former names. Yields each former name with the present one."""
        owners = owners_in(self._present).intersection(name.partition("/")[0] for name in restored)
        present = records(self.source.url, entries=False) if owners else {}
        for old, new in sorted(renames_in(present).items()):
            kind = present.get(new, {}).get("kind")
            if old in owners and kind in ("user", "group"):
                deque(renames.steps(self.source.url, kind, old, new, consent), maxlen=0)
                yield old, new

    def withdraw(
        self, review: Callable[[list[str]], None], *, is_second: bool, spared: Collection[str]
    ) -> list[str]:
        """Withdraws the access that an earlier restore has written and this backup does not give,
        and returns it. Unless that restore used another backup (``is_second``), this can only be
        access that a later backup has closed since. ``spared`` are repositories that come from
        other backups. ``review`` may raise before anything is written."""
        if self.same_cluster or not self.saved.records:
            return []
        if not (is_second or (self.continues and self.closed.records != self.closed.saved)):
            return []
        present = records(self.source.url)
        history = self._missing(present)
        own = history.own_owners()
        is_copy = is_second and restoration_at(self.source.url)["awaits_takeover"]
        closed_since = set[tuple[str, Setting]]() if is_second else self._closed_settings()

        def may_change(name: str, setting: Setting) -> bool:
            if name in own or name in spared or is_in_use(self._caller, name, setting):
                return False
            if not is_second and (name, setting) not in closed_since:
                return False
            is_saved = name in self.saved.records or name in self.saved.ids
            # Until the takeover, the cluster is a copy of the backup. The writes of a repository's
            # rules are not marked, but those rules only get stricter.
            if is_saved and (is_copy or setting[:1] == ("protect",)):
                return True
            return history.is_restored(name, setting)

        closed = closed_to(present, self.saved.wanted, may_change)
        withdrawn = list(losses(present, closed))
        if withdrawn:
            review(withdrawn)
        for step, basis in with_bases(steps_of(patch_between(present, closed), present), present):
            write_step(self.source.url, step, basis)
        return withdrawn

    def _closed_settings(self) -> set[tuple[str, Setting]]:
        """Returns the saved settings that a later backup has changed."""
        before = self._translated(deepcopy(self.closed.saved)).wanted
        found = set[tuple[str, Setting]]()
        for name, record in before.items():
            old = dict(settings_of(name, record))
            new = dict(settings_of(name, self.saved.wanted.get(name, {})))
            found |= {(name, each) for each in old | new if old.get(each) != new.get(each)}
        return found

    def surplus(self) -> list[str]:
        """Returns the access that the cluster has and the backup lacks.
        An admin that was not restored is the operator's own."""
        if not self.saved.records:
            return []
        present = records(self.source.url)
        own = self._missing(present).own_owners()
        admins = {name for name in own if present[name].get("admin")}
        closed = closed_to(present, self.saved.wanted, lambda name, _: name not in admins)
        return list(losses(present, closed))

    def kept_closed(self) -> list[str]:
        """Returns the saved access that a later backup has kept from the cluster."""
        closed = self.closed
        if closed.records == closed.saved:
            return []
        return list(closed.still_closed(records(self.source.url)))

    def left_out(self, restored: AbstractSet[str], *, accounts: bool) -> Iterator[str]:
        """Yields the items that were not restored. Call this method last.
        Set ``accounts`` when restoring a whole backup."""
        if accounts and self.backup.names and not self.same_cluster:
            yield (
                "the nodes, the regions, and the settings for replicas, "
                "read replicas and trash days"
            )
        if not self.saved.records:
            return
        present = records(self.source.url)
        saved = self.saved.records
        if self.closed.records != self.closed.saved:
            saved = self._translated(deepcopy(self.closed.saved)).records
        if accounts and any(name.startswith(PREFIX) for name in saved):
            saved = saved | hooks.with_present_names(saved, dict(self.comparison.renamed()))
        yield from omissions(as_migrated(saved, present), present, restored, accounts=accounts)
        if accounts and not self.same_cluster and has_keys(self.folder, self.backup):
            yield (
                "the SSH host key and the webhook secrets, "
                "unless setup --restore has founded this cluster"
            )
        elif accounts and not self.same_cluster:
            yield (
                "the SSH host key is not in a backup: "
                "clients report a changed key unless every node has the old ssh.key"
            )
            if any(name.startswith(PREFIX) for name in self.saved.records):
                yield (
                    "webhook secrets are not in a backup: "
                    "signatures change unless every node has the old hook.key"
                )
            if any(
                name.startswith(PREFIX) and record.get("secret")
                for name, record in self.saved.records.items()
            ):
                yield (
                    "the key for chosen webhook secrets and for the tokens of push mirrors: "
                    "those hooks send nothing unless every node has the old hook.key"
                )


def _without_fields(record: ShownRecord, fields: Collection[str]) -> dict[str, object]:
    return {field: value for field, value in record.items() if field not in fields}


def write_step(url: str, step: Patch, basis: str = "") -> None:
    """Its key lets the cluster mark the write as part of the restore."""
    change(
        url,
        step,
        "not all accounts and rights are restored",
        check_with="gitquorum user list",
        wikis=False,
        basis=basis,
        key=f"{RESTORE_KEY_PREFIX}{secrets.token_hex(16)}",
    )


def _is_same(source: Source, backup: Backup) -> bool:
    """Whether the cluster's history contains the saved access records.
    Names and keys can match even after a disk loss."""
    saved = backup.repositories.get(ACCESS_REPOSITORY.key)
    found = source.snapshot(ACCESS_REPOSITORY.key)
    return bool(saved and found and source.has_committed(ACCESS_REPOSITORY.key, saved.position))
