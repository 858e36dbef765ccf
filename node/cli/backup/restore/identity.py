"""Compares a repository in the cluster with a saved one.

Neither the name, the ID nor the version is proof. A name can be reused after a rename or a
deletion, an erased repository's ID is reused for the next repository with the same name, and a
cluster that was rolled back reaches its old versions again with other changes. The proof is the
position: a repository continues a saved one if its history has the saved version's digest.

A recovery and a restore begin a new history, and a backup holds only the last change of the old
one. Where positions cannot decide, the content does, and doubt counts against the cluster.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Literal

from node.cli.backup.folder.backup_set import Backup, BackupSet, Creation, Damaged
from node.cli.backup.folder.objects import linked
from node.cli.backup.folder.proof import base_of, value_of
from node.cli.backup.restore.outposts import merged
from node.cli.backup.restore.remainder import wanted_of
from node.cli.backup.source import Source
from node.cli.client.copies import all_copies
from node.cli.client.disk_map import DiskMap
from node.cli.client.errors import CommandError
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.metadata_refs import FORMER_PREFIX, is_metadata
from node.protocol.model.names import HIDDEN_PREFIX, RESTORE_KEY_PREFIX, TEMPORARY_PREFIXES
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import for_copy
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.recovery_edits import may_succeed, successor_prefix

Relation = Literal["same", "ahead", "behind", "diverged", "other"]
"""How the cluster's repository relates to the saved one. "other" is a different repository."""
CONTINUING = ("same", "ahead")


@dataclass(frozen=True, slots=True)
class Origin:
    """Where the folder has a position: the newest backup, and the repository's ID and name in that
    backup."""

    number: int
    repository: RepoId
    name: RepoId


def is_from(folder: BackupSet, backup: Backup, source: Source) -> bool:
    """Whether the backup is from this cluster, which may have been rolled back since.
    Without an ID, shared history decides."""
    if not _shares_keys(backup, source):
        return False
    if backup.cluster_id and backup.cluster_id == source.cluster_id:
        return True

    accounts_decide = backup.cluster_id and ACCESS_REPOSITORY.key in backup.repositories
    keys = [ACCESS_REPOSITORY.key] if accounts_decide else backup.repositories
    for key in keys:
        found = source.snapshot(key)
        if not found:
            continue
        if source.has_committed(key, backup.repositories[key].position):
            return True
        if not backup.cluster_id:
            with suppress(Damaged):
                if _began_alike(value_of(folder, backup, key), found[0], source):
                    return True
    return False


def _began_alike(saved: Register, present: Register, source: Source) -> bool:
    """Whether both got the same pack in the same version. That proves nothing for
    ``gitquorum/access``, whose first records are alike in all clusters, nor for a restored
    repository."""
    shared = any(saved.packs.get(name) == listed for name, listed in present.packs.items())
    return (
        shared
        and present.repository != ACCESS_REPOSITORY.key
        and not source.creation(present).restored_from
    )


def _shares_keys(backup: Backup, source: Source) -> bool:
    return any(
        not set(keys).isdisjoint(source.signers.keys.get(node, ()))
        for node, keys in backup.signers.keys.items()
    )


class RepositoryMatcher:
    """Methods raise ``CommandError``, ``NodeSilent`` and ``Damaged``."""

    def __init__(self, source: Source, folder: BackupSet) -> None:
        self._source = source
        self._folder = folder

    def relation(self, backup: Backup, saved_id: RepoId, present: Register) -> Relation:
        """Compares ``present``, which the node has just served, with a repository of the backup."""
        saved = backup.repositories[saved_id]
        in_place = (
            present.repository == saved_id and present.deleted_at_version < saved.position.version
        )
        if present.position == saved.position:
            return "behind" if self.lost_outpost(backup, saved_id) else "same"
        if in_place and self._source.has_committed(saved_id, saved.position):
            return "diverged" if self.lost_outpost(backup, saved_id) else "ahead"

        creation = self._source.creation(present)
        if in_place:
            if saved.creation:
                is_rolled_back = creation == saved.creation
            else:
                is_rolled_back = _shares_keys(backup, self._source)
            if is_rolled_back:
                return self._after_rollback(backup, saved_id, present)
        if may_succeed(present.repository, saved_id) and self.state(saved_id) == "abandoned":
            return self._after_recovery(backup, saved_id, present)
        if creation.restored_from:
            return self._after_restore(backup, saved_id, present, creation)
        return "other"

    def is_unchanged_copy(self, backup: Backup, saved_id: RepoId, present: Register) -> bool:
        """Whether a restore of this saved repository has created ``present``, which has just its
        content."""
        digest = backup.repositories[saved_id].position.digest
        if self._source.creation(present).restored_from != digest:
            return False
        return _is_same(wanted_of(self._folder, backup, saved_id), present)

    def lost_outpost(self, backup: Backup, home_id: RepoId) -> bool:
        """Whether a saved outpost has pushes that were not yet at home, and that the cluster has
        lost."""
        for key, region in backup.outposts_of(home_id).items():
            saved = value_of(self._folder, backup, home_id)
            outpost = value_of(self._folder, backup, key)
            with_outpost = merged(saved, {region: outpost})
            has_unsent = len(with_outpost.refs) > len(merged(saved, {}).refs)
            if has_unsent and self.state(key) != "abandoned" and not self.continues(backup, key):
                return True
        return False

    def continues(self, backup: Backup, saved_id: RepoId, *, served: bool = False) -> bool:
        """Whether the history of this ID has the saved position. The repository may have been
        deleted since. ``served`` says that the node has already served a snapshot of it."""
        if not served:
            self._source.snapshot(saved_id)
        return self._source.has_committed(saved_id, backup.repositories[saved_id].position)

    def was_restored(self, name: RepoId, position: Position) -> bool:
        """Whether the first repository of this name was created from the saved position.
        A user may have deleted it since."""
        with suppress(CommandError):
            first = next(self._source.changes(name, 0, 1))
            keys = (request.key or "" for request in first.requests)
            return any(key.startswith(RESTORE_KEY_PREFIX + position.digest) for key in keys)
        return False

    def _after_rollback(self, backup: Backup, saved_id: RepoId, present: Register) -> Relation:
        """The backup proves that the cluster is only behind if it has the cluster's last change, or
        that change's pack."""
        saved = backup.repositories[saved_id]
        value = value_of(self._folder, backup, saved_id)
        relation = self._by_content(value, present)
        if relation == "same":
            return "behind" if self.lost_outpost(backup, saved_id) else "same"
        if present.position.version >= saved.position.version - 1:
            return "behind" if present.position == base_of(self._folder, saved) else "diverged"
        last = [each for each in present.packs.values() if each.version == present.position.version]
        return "behind" if last and value.packs.get(last[0].pack.name) == last[0] else relation

    def _after_recovery(self, backup: Backup, saved_id: RepoId, present: Register) -> Relation:
        """A recovery keeps the packs of the copy that it continues from. If they include all saved
        packs and another one, that copy was newer than the backup, because a pack never leaves a
        repository without its replacement."""
        saved = value_of(self._folder, backup, saved_id)
        first = _Content({}, set(), set())
        for change in self._source.changes(
            present.repository, present.deleted_at_version, present.position.version
        ):
            request = change.requests[0]
            if not request.parent and not change.handover:
                break
            first.refs.update((update.ref, update.new) for update in request.updates)
            first.packs.update(pack.name for pack in request.packs)
            first.files.update(file.sha256 for file in (request.lfs.adds if request.lfs else ()))
        wanted = _Content.of(saved)
        relation = self._by_content(saved, present)
        has_history = first.refs == wanted.refs or first.packs > wanted.packs
        if relation != "same" and first.files >= wanted.files and has_history:
            return "ahead"
        return relation

    def _after_restore(
        self, backup: Backup, saved_id: RepoId, present: Register, creation: Creation
    ) -> Relation:
        saved = backup.repositories[saved_id]
        origin = self.origin(creation.restored_from)
        is_namesake = origin and (
            origin.repository == saved_id or origin.name == backup.key_of(saved_id)
        )
        is_sibling = saved.creation and saved.creation.restored_from == creation.restored_from
        if not (creation.restored_from == saved.position.digest or is_namesake or is_sibling):
            return "other"
        wanted = wanted_of(self._folder, backup, saved_id)
        relation = self._by_content(wanted, present)
        if relation == "same":
            return relation
        if creation.restored_from == saved.position.digest:
            return "ahead"
        if is_sibling and _Content.of(present).includes(wanted):
            return "ahead"
        return "ahead" if origin and self._leads_to(backup, saved_id, origin) else relation

    def _leads_to(self, backup: Backup, saved_id: RepoId, origin: Origin) -> bool:
        """Whether the folder shows that ``origin`` is a later version of the saved repository."""
        saved = backup.repositories[saved_id]
        later = self._folder.backup(origin.number)
        creation = later.repositories[origin.repository].creation
        if creation and creation.restored_from == saved.position.digest:
            return True
        value = value_of(self._folder, later, origin.repository)
        is_later = value.deleted_at_version < saved.position.version < value.position.version
        if origin.repository != saved_id or not is_later:
            return False
        lost = (copy for _, each in self._folder.newest_first() for copy in each.only_copies or ())
        return not any(
            copy.repository == saved_id and copy.reason in ("behind", "diverged", "missing")
            for copy in lost
        )

    def _by_content(self, saved: Register, present: Register) -> Relation:
        """The cluster is behind if it has no ref, commit or large file that the backup lacks."""
        if _is_same(saved, present):
            return "same"
        theirs = _Content.of(saved)
        ours = _Content.of(present)
        if ours.refs.keys() <= theirs.refs.keys() and ours.files <= theirs.files:
            with (
                suppress(CommandError),
                linked(self._folder, saved.needs(0).packs, saved.object_format) as objects,
            ):
                tips = set(ours.refs.values())
                return "behind" if objects.present(tips) == tips else "diverged"
        return "diverged"

    def renamed(self, saved_id: RepoId, saved_name: RepoId) -> Iterator[tuple[RepoId, Register]]:
        """Yields the repositories with other names that have this ID, or that a recovery may have
        made of it."""
        keys = self.successors(saved_id) if self.state(saved_id) == "abandoned" else (saved_id,)
        for key in keys:
            state, name = self._listed.get(key, ("", key))
            if state != "live" or name == saved_name:
                continue
            snapshot = self._source.snapshot(key)
            if snapshot:
                yield name, snapshot[0]

    def successors(self, saved_id: RepoId) -> list[RepoId]:
        """Returns the IDs that a recovery may have given the repository."""
        similar = self._listed.starting_with(successor_prefix(saved_id))
        return [
            key for key in similar if self.state(key) != "abandoned" and may_succeed(key, saved_id)
        ]

    def state(self, repository: RepoId) -> str:
        """Returns the state in the cluster's list of repositories, or an empty string if the ID is
        not listed."""
        return self._listed.get(repository, ("", repository))[0]

    def last_name(self, repository: RepoId) -> RepoId:
        """Returns the name in the cluster's list of repositories, or an empty string if the ID is
        not listed."""
        return self._listed.get(repository, ("", RepoId("")))[1]

    def origin(self, digest: str) -> Origin | None:
        """Finds the saved repository whose position has this digest."""
        return self._origins.get(digest) if digest else None

    @cached_property
    def _listed(self) -> DiskMap[RepoId, tuple[str, RepoId]]:
        listed = all_copies(self._source.url, fresh=True)
        return DiskMap(
            tuple[str, RepoId],
            ((each.id, (each.state, RepoId(each.name.lower()))) for each in listed),
        )

    @cached_property
    def _origins(self) -> Mapping[str, Origin]:
        found: DiskMap[str, Origin] = DiskMap(Origin)
        for number, backup in self._folder.newest_first():
            for key, each in backup.repositories.items():
                found.setdefault(each.position.digest, Origin(number, key, backup.key_of(key)))
        return found


@dataclass(frozen=True, slots=True)
class _Content:
    """What users have stored in a repository.
    The refs that commands, outposts and merge queues keep for themselves are left out."""

    refs: dict[str, str]
    packs: set[str]
    files: set[str]

    @staticmethod
    def of(register: Register) -> _Content:
        stored = for_copy(register).refs
        refs = {str(ref): str(value.oid) for ref, value in stored.items() if _is_content(ref)}
        return _Content(refs, set(register.packs), set(register.files))

    def includes(self, other: Register) -> bool:
        theirs = _Content.of(other)
        return self.refs.items() >= theirs.refs.items() and self.files >= theirs.files


def _is_same(saved: Register, present: Register) -> bool:
    theirs = _Content.of(saved)
    ours = _Content.of(present)
    return ours.refs == theirs.refs and ours.files >= theirs.files and present.head == saved.head


def _is_content(ref: str) -> bool:
    if ref.startswith(FORMER_PREFIX):
        return False
    return is_metadata(ref) or not ref.startswith((HIDDEN_PREFIX, *TEMPORARY_PREFIXES))
