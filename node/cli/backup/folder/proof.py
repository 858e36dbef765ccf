"""Verifies snapshots before they are used. A snapshot has one page per line, both in transit and in
the folder.

The list of repositories may not fit into memory. The tags that store this list are therefore
omitted from the returned register, although they are included when the digest of
``gitquorum/access`` is verified. ``objects.py`` reads these tags.
"""

from collections.abc import Iterable, Iterator

import msgspec
from msgspec import structs

from node.cli.backup.folder.backup_set import Backup, BackupSet, Damaged, Outline, Saved, file_of
from node.common.crypto.keys import read_public, verify_by
from node.protocol.messages import SnapshotPage
from node.protocol.model.ids import NodeId, Position, RefName, RepoId
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.register import Register
from node.protocol.model.table import MODULUS, entry_hash
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.recovery.snapshot import proved
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import ENTRY_PREFIX
from node.service.repositories.snapshot_reports import Signers

_PAGE = msgspec.json.Decoder(SnapshotPage)


def value_in(
    lines: Iterable[bytes], repository: RepoId, signers: Signers, *, with_list: bool = False
) -> Register:
    """Returns the snapshot's register.
    Raises ``HistoryRefused`` unless a quorum of ``signers`` committed that exact value."""
    pages = list[SnapshotPage]()
    list_sum = 0

    def verify(node: NodeId, message: bytes, signature: bytes) -> bool:
        return verify_by(map(read_public, signers.keys.get(node, ())), message, signature)

    def table(refs: dict[RefName, Ref]) -> RefTable:
        made = RefTable(refs)
        made.sum = (made.sum + list_sum) % MODULUS
        return made

    for page in pages_in(lines):
        if repository == ACCESS_REPOSITORY.key and not with_list:
            list_sum += sum(
                entry_hash(tag, Ref(oid, peeled))
                for tag, oid, peeled in page.refs
                if tag.startswith(ENTRY_PREFIX)
            )
            pages.append(
                structs.replace(
                    page,
                    refs=tuple(row for row in page.refs if not row[0].startswith(ENTRY_PREFIX)),
                )
            )
        else:
            pages.append(page)
    if not pages:
        raise HistoryRefused("the snapshot is empty")
    return proved(
        repository, pages, lambda voters, certificate: certificate.flaw(voters, verify), table=table
    ).register


def pages_in(lines: Iterable[bytes]) -> Iterator[SnapshotPage]:
    """Yields the pages without verifying them. Raises ``HistoryRefused``."""
    try:
        yield from map(_PAGE.decode, lines)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise HistoryRefused(f"the data is not a snapshot: {error}") from error


def value_of(folder: BackupSet, backup: Backup, repository: RepoId) -> Register:
    """Returns a repository of a backup. Raises ``Damaged``."""
    return saved_value(folder, repository, backup.repositories[repository], backup.signers)


def outline_of(folder: BackupSet, backup: Backup, repository: RepoId) -> Outline:
    """Reads the snapshot only if the backup has no outline of it. Raises ``Damaged``."""
    outline = backup.repositories[repository].outline
    return outline or Outline.of(value_of(folder, backup, repository))


def base_of(folder: BackupSet, saved: Saved) -> Position | None:
    """Returns the position before the last change of a snapshot that has been verified."""
    outline = next(pages_in(folder.lines(file_of(saved.snapshot, "snapshot")))).outline
    return outline.entry.change.base if outline else None


def saved_value(folder: BackupSet, repository: RepoId, saved: Saved, signers: Signers) -> Register:
    """Raises ``Damaged``."""
    file = file_of(saved.snapshot, "snapshot")
    name = folder.stored.stored_name(file)
    try:
        register = value_in(folder.lines(file), repository, signers)
    except HistoryRefused as error:
        raise Damaged(name, f"failed verification: {error}") from error
    if register.position != saved.position:
        raise Damaged(name, f"is not version {saved.position.version}")
    return register
