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
name to someone else since. ``write_back`` replaces its records on request.

Branch protection is restored on all three (``protection.py``). That includes a repository of which
the backup is unsure. The rest of its record gives access, and needs ``write_back`` with trusted
names.
"""

import json
import secrets
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import cached_property
from typing import TypeVar, cast

from node.access import operators
from node.access.basis import with_bases
from node.access.hooks import PREFIX
from node.access.log import by_part
from node.access.records import ACCESS_REPOSITORY, SYSTEM, name_of
from node.access.removals import Removal, Review, removed_by_all
from node.access.ssh_keys import fingerprint_of_line
from node.answers.access import WhoAmI
from node.answers.records import ShownRecord
from node.backup.folder.backup_set import Backup, BackupSet
from node.backup.folder.keys import has_keys
from node.backup.folder.notes import Notes
from node.backup.folder.objects import objects_of
from node.backup.folder.proof import value_of
from node.backup.restore import hooks
from node.backup.restore.identity import Identity, Relation, is_from
from node.backup.restore.missing_rights import MissingRights
from node.backup.restore.omissions import omissions, surplus
from node.backup.restore.owners import Owners
from node.backup.restore.protection import Protections, drop_unsupported_markers
from node.backup.restore.restored import Renamed, RestoredRepositories
from node.backup.source import Source
from node.catalog.repositories import is_right
from node.client import renames
from node.client.errors import CommandError, Exit
from node.client.patches import GIVING, as_migrated, as_stored, difference, possible_of, steps_of
from node.client.records import Patch, change, records, renames_in
from node.client.rest import authorization, get
from node.client.restoration import restoration_at
from node.client.wording import some
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RESTORE_KEY_PREFIX

Value = TypeVar("Value")


class Rights:
    """Compares the saved access records with the cluster's, and restores them.
    Raises ``Damaged`` and ``CommandError``."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        backup: Backup,
        identity: Identity,
        *,
        restored: RestoredRepositories | None = None,
        trust_names: bool = False,
        moved: tuple[str, str] | None = None,
        writes_back: bool = False,
    ) -> None:
        """``moved`` is the pair (saved name, new name) when a single repository is restored under a
        new name. Set ``writes_back`` before ``write_back``, which repeats the renames that a
        rollback has undone."""
        self.namesakes: set[str] = set()
        """The cluster's own accounts and groups from which ``restore`` has withheld the rights that
        were saved under their names."""
        self.has_written = False
        self._trust_names = trust_names
        self._source = source
        self._folder = folder
        self._backup = backup
        self._identity = identity
        self._listed = bool(backup.names)
        self._saved = saved_records(folder, backup)
        drop_unsupported_markers(source, self._saved)
        self._caller = get(source.url, "/whoami").body_as(WhoAmI)
        closed = self._caller.get("access") == "tokens"
        if self._saved and not closed:
            raise CommandError(
                "the backup is from a cluster with access control, "
                "but this cluster has no access control",
                Exit.USAGE,
            )
        self._same = _is_same(source, backup)
        self._present = records(source.url) if closed else {}
        # After a rollback, the backup has the later of two opposite renames.
        if writes_back and not self._same:
            self._present = renames.without_reversed(self._present, self._saved)
        names = map(backup.key_of, backup.repositories)
        self.owners = Owners(
            self._saved,
            self._present,
            names,
            lambda: not writes_back and is_from(folder, backup, source),
        )
        self._saved = renames.in_present_names(self.owners.records(self._saved), self._present)
        self._unsure = set(map(self.name_of, backup.unsure))
        if writes_back and trust_names:
            self._unsure.clear()
        self._ids: dict[str, RepoId] = {self.name_of(key): key for key in backup.repositories}
        found = restored.renamed(backup, self.owners) if restored else {}
        self._copies: dict[str, Renamed] = {self.name_of(key): each for key, each in found.items()}
        """The saved repositories that were restored, and then renamed."""
        names_now = self._follow_copies()
        if moved is not None:
            self._move(*moved)

        self._removed = {
            name for name, record in self._saved.items() if record.get("kind") == "removed"
        }
        followed = hooks.following(self._saved, names_now, ())
        due = followed if writes_back else self._after_transfers(names_now)
        self._saved |= followed
        possible, _ = possible_of(due, due.keys(), self._removed)
        tombstones = {name: self._saved[name] for name in self._removed}
        self._wanted = tombstones | as_migrated(as_stored(possible), self._present)
        self._keys_left_out = self._leave_out_taken_keys()
        living = [
            name
            for name, record in self._present.items()
            if record.get("kind") in ("user", "group")
        ]
        trusted = living if self._same or trust_names else ()
        self.protections = Protections(source, self._wanted, self._present, trusted)

        written = hooks.for_new_cluster(self._wanted)
        self._own = {
            name: record
            for name, record in self._present.items()
            if record not in (self._wanted.get(name), written.get(name))
            and not self.protections.wrote(name)
        }
        """The cluster's access records, except those that an earlier restore attempt wrote."""

    def _follow_copies(self) -> dict[str, str]:
        """Gives the saved records the names that their repositories have now, and returns those.
        A record whose name one of these repositories has taken gets none."""
        names: dict[str, str] = {each.name: "" for each in self._copies.values()}
        names |= {name: each.name for name, each in self._copies.items()}
        self._saved = _with_keys(self._saved, names)
        self._ids = _with_keys(self._ids, names)
        self._unsure = {RepoId(names.get(name, name)) for name in self._unsure}
        return names

    def _after_transfers(self, names_now: Mapping[str, str]) -> dict[str, ShownRecord]:
        """Returns the saved records without what a transfer would have removed from them."""
        transferred = {
            each.name for each in self._copies.values() if each.was_transferred(self.owners)
        }
        due = hooks.following(self._saved, names_now, transferred)
        for name in transferred & due.keys():
            rest = {field: value for field, value in due[name].items() if field not in GIVING}
            due[name] = cast("ShownRecord", rest)
        return due

    def _move(self, saved_name: str, new_name: str) -> None:
        """Gives a saved record the name under which its repository is restored."""
        old = self.name_now(self.owners.repository(saved_name))
        new = self.owners.chosen(new_name)
        saved = {name: record for name, record in self._saved.items() if name not in (old, new)}
        if old in self._saved:
            saved[new] = self._saved[old]
        self._saved = saved
        self._unsure = {RepoId(new)} if old in self._unsure else set()

    @property
    def is_new(self) -> bool:
        """Whether this is a new cluster, which gets the saved records."""
        return (
            not self._same
            and len(self._own) <= 1
            and all(record.get("admin") for record in self._own.values())
        )

    @cached_property
    def continues(self) -> bool:
        """Whether the cluster was new when a restore of this backup began. Until the takeover, a
        later backup counts too, because the original may add one between two attempts."""
        state = None if self._same else restoration_at(self._source.url)
        if state is None:
            return False
        backup = self._backup
        if state["cluster_id"] != backup.cluster_id:
            return False
        if state["awaits_takeover"] and backup.cluster_id:
            return state["backup_at"] <= backup.at
        return state["backup_at"] == backup.at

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
        return MissingRights(self._source, self._wanted, present, self._copies.values())

    @property
    def replaces_another(self) -> bool:
        """Whether this is a new cluster without repositories of its own, which a whole restore
        turns into a copy of the cluster that was backed up."""
        if not self.is_new or is_from(self._folder, self._backup, self._source):
            return False
        saved = {each.position.digest for each in self._backup.repositories.values()}
        snapshots = (
            self._source.snapshot(key)
            for key, name in self._source.names().items()
            if not name.startswith(f"{SYSTEM}/")
        )
        return all(
            self._source.creation(found[0]).restored_from in saved for found in snapshots if found
        )

    @property
    def by_operator(self) -> bool:
        """Whether the caller is exempt from ``pre_receive`` and the limits on size."""
        if self._caller.get("access") == "open":
            return operators.PREFIX in authorization(self._source.url).get("Authorization", "")
        return self._caller.get("may") == "operator"

    @property
    def same_cluster(self) -> bool:
        """Whether this is the cluster that was backed up."""
        return self._same

    def name_of(self, key: RepoId) -> RepoId:
        """Returns the lower-case name of a saved repository, with the name that its owner has on
        this cluster."""
        return self.owners.repository(self._backup.key_of(key))

    def name_now(self, name: RepoId) -> RepoId:
        """Returns the present name of the repository that was restored under this one."""
        return self._copies[name].name if name in self._copies else name

    def stranger(self, repository: str) -> str:
        """Returns the repository's owner on this cluster, if that account or group might not be the
        original owner."""
        owner = repository.partition("/")[0]
        owner = self._present.get(owner, {}).get("renamed_to", owner)
        record = self._present.get(owner)
        harmless = (
            self._same
            or record is None
            or record.get("admin")
            or record["kind"] == "removed"
            or (owner not in self._strangers if self.continues else self.is_new)
        )
        return "" if harmless or self._trust_names else owner

    def gets_records(self, other: str) -> bool:
        """Whether the saved records are due. ``other`` is a repository of the cluster's own."""
        return (self.is_new and not other) or self.continues

    def restore(self, restored: AbstractSet[str], other: str) -> str:
        """Restores the records that are due. Returns a summary."""
        if not self._saved:
            return "the backup has no accounts"
        if not self.gets_records(other):
            own = "accounts" if not self.is_new else f"repositories ({other})"
            return f"this cluster has {own} of its own, so no accounts or rights were restored"

        present = records(self._source.url)
        missing = self._missing(present)
        namesakes = missing.own_owners() & self._saved.keys()
        admins = {name for name in namesakes if present[name].get("admin")}
        removed = {name for name, record in present.items() if record.get("kind") == "removed"}

        def due(without: AbstractSet[str]) -> Patch:
            wanted = self._restorable(restored, without)
            patch = {name: missing.patch(name, record) for name, record in wanted.items()}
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
            f"{len(patch)} records of accounts, groups, settings and hooks restored",
            *self._keys_left_out,
        ]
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
        strangers = without - self._removed

        def is_foreign(pattern: str) -> bool:
            if pattern.partition("/")[0] in strangers:
                return True
            if pattern in restored or pattern.endswith("*"):
                return False
            found = self._source.named(RepoId(pattern))
            return bool(found and not self._source.creation(found).restored_from)

        wanted, _ = possible_of(
            hooks.for_new_cluster(self._wanted), restored - self._unsure, without
        )
        return {
            name: record
            for name, record in wanted.items()
            if not any(map(is_foreign, record.get("repos", ())))
            and (record.get("owned") or record.get("by") not in strangers)
        }

    def _write(self, step: Patch, basis: str = "") -> None:
        self.has_written |= bool(step)
        change(
            self._source.url,
            step,
            "not all accounts and rights are restored",
            check_with="gitquorum user list",
            wikis=False,
            basis=basis,
            key=f"{RESTORE_KEY_PREFIX}{secrets.token_hex(16)}",
        )

    def follow_renames(self, restored: Iterable[str]) -> Iterator[tuple[str, str]]:
        """Repeats the renames of owners that were made during the restore, because it has gone on
        using their former names. Yields each former name with the present one."""
        owners = {name.partition("/")[0] for name in restored}
        owners = {
            name for name in owners if self._present.get(name, {}).get("kind") in ("user", "group")
        }
        present = records(self._source.url, entries=False) if owners else {}
        for old, new in sorted(renames_in(present).items()):
            kind = present.get(new, {}).get("kind")
            if old in owners and kind in ("user", "group"):
                deque(renames.steps(self._source.url, kind, old, new), maxlen=0)
                yield old, new

    def relation(self, number: int) -> Relation:
        """Compares the cluster's accounts and rights with those of the backup, whose number is
        ``number``."""
        if self._same or not self._saved:
            return "ahead"
        if not is_from(self._folder, self._backup, self._source):
            return "other"
        written_at = Notes(self._folder).accounts_written_at(number)
        if written_at and self._source.has_committed(ACCESS_REPOSITORY.key, written_at):
            return "ahead"
        if not (self._lost(records(self._source.url)) or self.withheld()):
            return "ahead"
        found = self._source.snapshot(ACCESS_REPOSITORY.key)
        if found is None:
            return "behind"
        relation = self._identity.relation(self._backup, ACCESS_REPOSITORY.key, found[0])
        return "behind" if relation == "behind" else "diverged"

    def withheld(self) -> list[RepoId]:
        """Returns the unsure repositories that the cluster has, but without their saved records."""
        names = sorted(name for name in self._unsure if name in self._ids)
        present = records(self._source.url) if names and self._saved else {}
        differing = (name for name in names if self._wanted.get(name, {}) != present.get(name, {}))
        return list(filter(self._has_saved_repository, differing))

    def surplus(self) -> Iterator[str]:
        """Yields the rights that the cluster has and the backup lacks.
        An admin that was not restored is the operator's own."""
        if not self._saved:
            return
        present = records(self._source.url)
        own = self._missing(present).own_owners()
        others = {
            name: record
            for name, record in present.items()
            if not (name in own and record.get("admin"))
        }
        yield from surplus(others, as_migrated(self._saved, present))

    def write_back(self, review: Review) -> str:
        """Replaces the cluster's accounts, groups, hooks and repository settings with the saved
        ones. Accounts, groups and hooks that only the cluster has stay, and so does the caller's
        access. Returns a summary."""
        pending = list(renames.renames_missing_from(self._present, self._saved))
        # The rest is known only after the renames, and declining must leave everything unchanged.
        if pending:
            steps = [f"rename the {kind} {old} to {new}" for kind, old, new in pending]
            review(map(Removal, [*steps, "overwrite accounts and rights with the saved ones"]))
        for rename in pending:
            deque(renames.steps(self._source.url, *rename), maxlen=0)
            self._caller = get(self._source.url, "/whoami").body_as(WhoAmI)
        present = records(self._source.url)
        renamed = dict(self._renamed())
        patch = {
            name: wish
            for name, wish in self._lost(present).items()
            if not name.startswith(PREFIX)
            or hooks.fits(
                self._wanted[name], present.get(name, {}), self._is_same_repository, renamed
            )
        }

        account = self._caller.get("account")
        if account in patch:
            own = patch.pop(account) or {}
            label = self._caller["name"].rpartition("/")[2]
            tokens = (
                (own["tokens"] or dict.fromkeys(present[account]["tokens"]))
                if "tokens" in own
                else {}
            )
            patch[account] = {
                field: value
                for field, value in own.items()
                if field not in ("kind", "admin", "disabled")
            }
            patch[account]["tokens"] = {
                each: token for each, token in tokens.items() if each != label
            }
        review(Removal(each.text, not pending) for each in removed_by_all(present, patch))
        for step, basis in with_bases(steps_of(patch, present), present):
            self._write(step, basis)
        said = [f"{len(patch)} records of accounts, groups, settings and hooks overwritten"]
        if patch:
            said[0] += (
                f": {some(sorted(patch))}; access that was revoked there after "
                f"{self._backup.at} may work again"
            )
        if account in patch:
            said.append(
                f"{account} keeps its admin flag and the token in use, "
                "and is neither disabled nor removed"
            )
        living = (name for name, record in present.items() if record.get("kind") != "removed")
        newer = sorted(
            name
            for name in living
            if name not in self._saved and ("/" not in name or name.startswith(PREFIX))
        )
        if newer:
            said.append(f"not in the backup, and unchanged: {some(newer)}")
        return "; ".join([*said, *self._keys_left_out])

    def _lost(self, present: Mapping[str, ShownRecord]) -> Patch:
        """Returns the merge patch that gives the cluster the saved records.
        It skips repositories that only share a name."""
        renamed = list(self._renamed())
        moved = {new: self._wanted_as(old, present.get(new, {})) for old, new in renamed}
        # A copy may have been restored under the saved name. A credential has one holder, so it
        # stays with the original.
        copies = {
            old: _without_credentials(self._wanted[old])
            for old, _ in renamed
            if old in self._wanted
        }
        followers = hooks.with_present_names(self._wanted, dict(renamed))
        placed = self._wanted | copies | moved | followers
        changed = (name for name in self._ids if placed.get(name, {}) != present.get(name, {}))
        there = {*moved, *filter(self._is_same_repository, changed)}
        removed = {name for name, record in present.items() if record.get("kind") == "removed"}
        wanted, _ = possible_of(
            {name: ShownRecord() for name in there} | placed, there, removed | self._removed
        )
        stored = as_migrated(as_stored(wanted), present)
        differing = {
            name: record for name, record in stored.items() if record != present.get(name, {})
        }
        patch = {
            name: difference(present.get(name, {}), record) if record else None
            for name, record in differing.items()
        }
        return patch | dict.fromkeys((self._removed & present.keys()) - removed)

    def _renamed(self) -> Iterator[tuple[str, str]]:
        """Yields the saved and the present name of each repository that has another name here than
        in the backup."""
        for name, key in self._ids.items():
            if name in self._unsure:
                continue
            for new, found in self._identity.renamed(key, RepoId(name)):
                if self._identity.relation(self._backup, key, found) != "other":
                    yield name, new

    def _wanted_as(self, name: str, present: ShownRecord) -> ShownRecord:
        """Returns the saved record for a repository that has another name here.
        The SSH keys that it has are not taken."""
        record = self._wanted.get(name, {})
        saved = {each["key"] for each in self._saved.get(name, {}).get("keys", {}).values()}
        own = {
            label: each for label, each in present.get("keys", {}).items() if each["key"] in saved
        }
        return record | {"keys": record.get("keys", {}) | own} if own else record

    def _is_same_repository(self, name: str) -> bool:
        """Whether the saved record of this name belongs to the repository that has it here."""
        return name in self._ids and name not in self._unsure and self._has_saved_repository(name)

    def _has_saved_repository(self, name: str) -> bool:
        """Whether the repository that has this name here is the one that had it in the backup."""
        found = self._source.named(RepoId(name))
        if not found:
            return False
        return self._identity.relation(self._backup, self._ids[name], found) != "other"

    def left_out(self, restored: AbstractSet[str], *, accounts: bool) -> Iterator[str]:
        """Yields the items that were not restored. Call this method last.
        Set ``accounts`` when restoring a whole backup."""
        if accounts and self._listed and not self._same:
            yield (
                "the nodes, the regions, and the settings for replicas, "
                "read replicas and trash days"
            )
        if not self._saved:
            return
        present = records(self._source.url)
        saved = self._saved
        if accounts and any(name.startswith(PREFIX) for name in saved):
            saved = saved | hooks.with_present_names(saved, dict(self._renamed()))
        yield from omissions(as_migrated(saved, present), present, restored, accounts=accounts)
        if accounts and not self._same and has_keys(self._folder, self._backup):
            yield (
                "the SSH host key and the webhook secrets, "
                "unless setup --restore has founded this cluster"
            )
        elif accounts and not self._same:
            yield (
                "the SSH host key is not in a backup: "
                "clients report a changed key unless every node has the old ssh.key"
            )
            if any(name.startswith(PREFIX) for name in self._saved):
                yield (
                    "webhook secrets are not in a backup: "
                    "signatures change unless every node has the old hook.key"
                )
            if any(
                name.startswith(PREFIX) and record.get("secret")
                for name, record in self._saved.items()
            ):
                yield (
                    "the key for chosen webhook secrets and for the tokens of push mirrors: "
                    "those hooks send nothing unless every node has the old hook.key"
                )

    def _leave_out_taken_keys(self) -> list[str]:
        """Skips SSH keys that already have another owner.
        The new cluster's admin may have reused an old account's key (S3)."""
        holders = {
            fingerprint_of_line(key["key"]): name
            for name, each in self._present.items()
            for key in each.get("keys", {}).values()
        }
        said = []
        for name, record in self._wanted.items():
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
            record.pop("armed", None)  # a restored mirror must be paused
            for field, part in record.pop("parts", {}).items():
                keys = entries.get(part["id"], {})
                blobs = objects.blobs([str(oid) for oid in keys.values()])
                record[field] = dict(zip(keys, map(json.loads, blobs), strict=True))
    return saved


def _with_keys(items: Mapping[str, Value], names: Mapping[str, str]) -> dict[str, Value]:
    """Replaces the keys that are in ``names``, and drops those whose new name is empty."""
    renamed = ((names.get(name, name), value) for name, value in items.items())
    return {name: value for name, value in renamed if name}


def _without_credentials(record: ShownRecord) -> ShownRecord:
    rest = record.copy()
    rest.pop("tokens", None)
    rest.pop("keys", None)
    return rest


def _is_same(source: Source, backup: Backup) -> bool:
    """Whether the cluster's history contains the saved access records.
    Names and keys can match even after a disk loss."""
    saved = backup.repositories.get(ACCESS_REPOSITORY.key)
    found = source.snapshot(ACCESS_REPOSITORY.key)
    return bool(saved and found and source.has_committed(ACCESS_REPOSITORY.key, saved.position))
