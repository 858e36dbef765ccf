"""Determines what a restore must write to a repository, and how much of that an earlier attempt has
left undone."""

from collections.abc import Iterable
from dataclasses import dataclass

from node.cli.backup.folder.backup_set import Backup, BackupSet
from node.cli.backup.folder.proof import value_of
from node.cli.backup.restore.outposts import merged
from node.cli.backup.source import Source
from node.protocol.model.ids import RepoId
from node.protocol.model.lfs import LargeFile, Lock
from node.protocol.model.names import INCOMPLETE_PREFIXES
from node.protocol.model.register import Register


@dataclass(frozen=True, slots=True)
class Remainder:
    """The refs and large files that a repository has never had, and the temporary refs that must
    still be deleted."""

    refs: dict[str, str]
    files: list[LargeFile]
    temporary: list[str]
    locks: list[Lock]
    """Earlier releases restored no locks, so these do not make a restore unfinished."""

    def can_be_written(self, folder: BackupSet) -> bool:
        """Whether another attempt would write anything.
        It would skip the large files that the folder lacks."""
        return bool(self.refs or self.temporary or any(map(folder.has, self.files)))


def wanted_of(folder: BackupSet, backup: Backup, repository: RepoId) -> Register:
    """Returns the value that a restore gives the repository. Raises ``Damaged``."""
    outposts = {
        region: value_of(folder, backup, key)
        for key, region in backup.outposts_of(repository).items()
    }
    return merged(value_of(folder, backup, repository), outposts)


def remainder(source: Source, wanted: Register, found: Register | None) -> Remainder:
    """Compares ``found`` with the value that it was restored from.
    What a user has deleted since is not written again."""
    refs = {
        str(ref): str(value.oid)
        for ref, value in wanted.refs.items()
        if found is None or ref not in found.refs
    }
    files = {
        name: each.file
        for name, each in wanted.files.items()
        if found is None or name not in found.files
    }
    locks = {
        lock.id: lock
        for path, lock in wanted.locks.items()
        if source.restores_locks and (found is None or path not in found.locks)
    }
    if found and (refs or files or locks):
        for change in source.changes(
            found.repository, found.deleted_at_version, found.position.version
        ):
            for request in change.requests:
                for update in request.updates:
                    refs.pop(update.ref, None)
                for file in request.lfs.adds if request.lfs else ():
                    files.pop(file.sha256, None)
                if request.lfs and request.lfs.locks:
                    locks.pop(request.lfs.locks.id, None)
            if not (refs or files or locks):
                break
    leftovers = temporary(found.refs, wanted) if found else []
    return Remainder(refs, list(files.values()), leftovers, list(locks.values()))


def temporary(refs: Iterable[str], wanted: Register) -> list[str]:
    """Returns the temporary refs that a restore has added, excluding any that were already in the
    backup."""
    own = tuple(f"{prefix}restore/" for prefix in INCOMPLETE_PREFIXES)
    return [ref for ref in refs if ref.startswith(own) and ref not in wanted.refs]
