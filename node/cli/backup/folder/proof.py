"""Verifies snapshots before they are used. A snapshot has one page per line, both in transit and in
the folder.

The list of repositories may not fit into memory. The tags that store this list are therefore
omitted from the returned register, although they are included when the digest of
``gitquorum/access`` is verified. ``objects.py`` reads these tags. A backup run needs no access
record either, so it omits all tags whose number grows with the cluster.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import batched

import msgspec
from msgspec import structs

from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    Damaged,
    Outline,
    Saved,
    Tag,
    file_of,
)
from node.cli.backup.folder.tables import Table
from node.common.crypto.keys import read_public, verify_by
from node.protocol.messages import SnapshotPage
from node.protocol.model.ids import NodeId, Position, RefName, RepoId
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.register import Register
from node.protocol.model.table import MODULUS, entry_hash
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.recovery.snapshot import REFS_PER_PAGE, proved
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import ENTRY_PREFIX, stays_on_disk
from node.service.repositories.snapshot_reports import Signers

_public_key = lru_cache(256)(read_public)
_PAGE = msgspec.json.Decoder(SnapshotPage)


def is_entry(tag: str) -> bool:
    return tag.startswith(ENTRY_PREFIX)


def value_in(
    lines: Iterable[bytes],
    repository: RepoId,
    signers: Signers,
    *,
    omits: Callable[[str], bool] | None = is_entry,
    omitted: int = 0,
) -> Register:
    """Returns the snapshot's register. ``omits`` chooses the tags of ``gitquorum/access`` to leave
    out of it. ``omitted`` is the sum of the refs that the lines lack.
    Raises ``HistoryRefused`` unless a quorum of ``signers`` committed that exact value."""
    pages = list[SnapshotPage]()
    list_sum = omitted

    def verify(node: NodeId, message: bytes, signature: bytes) -> bool:
        return verify_by(map(_public_key, signers.keys.get(node, ())), message, signature)

    def table(refs: dict[RefName, Ref]) -> RefTable:
        made = RefTable(refs)
        made.sum = (made.sum + list_sum) % MODULUS
        return made

    for page in pages_in(lines):
        if repository == ACCESS_REPOSITORY.key and omits:
            list_sum += sum(
                entry_hash(tag, Ref(oid, peeled)) for tag, oid, peeled in page.refs if omits(tag)
            )
            kept = tuple(row for row in page.refs if not omits(row[0]))
            pages.append(structs.replace(page, refs=kept))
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
    saved = backup.repositories[repository]
    folder.stored.locate(saved.bundled)
    return saved.outline or Outline.of(value_of(folder, backup, repository))


def base_of(folder: BackupSet, saved: Saved) -> Position | None:
    """Returns the position before the last change of a snapshot that has been verified."""
    outline = next(pages_in(lines_of(folder, saved))).outline
    return outline.entry.change.base if outline else None


def lines_of(folder: BackupSet, saved: Saved, *, with_tags: bool = True) -> Iterator[bytes]:
    """Yields a saved snapshot, and makes the files in its bundle readable. Raises ``Damaged``."""
    folder.stored.locate(saved.bundled)
    yield from folder.lines(file_of(saved.snapshot, "snapshot"))
    if saved.tags and with_tags:
        tags = Table[RefName, Tag](folder.stored, Tag, saved.tags.root).items()
        for batch in batched(tags, REFS_PER_PAGE, strict=False):
            refs = tuple((name, tag.oid, tag.peeled) for name, tag in batch)
            yield msgspec.json.encode(SnapshotPage(saved.position.version, refs=refs))


def saved_value(
    folder: BackupSet, repository: RepoId, saved: Saved, signers: Signers, *, with_tags: bool = True
) -> Register:
    """Without ``with_tags``, the register lacks the tags of names and rights, and the table of
    ``Saved.tags`` is not read. Raises ``Damaged``."""
    omits = is_entry if with_tags else stays_on_disk
    omitted = saved.tags.total if saved.tags and not with_tags else 0
    file = file_of(saved.snapshot, "snapshot")
    name = folder.stored.stored_name(file)
    try:
        lines = lines_of(folder, saved, with_tags=with_tags)
        register = value_in(lines, repository, signers, omits=omits, omitted=omitted)
    except HistoryRefused as error:
        raise Damaged(name, f"failed verification: {error}") from error
    if register.position != saved.position:
        raise Damaged(name, f"is not version {saved.position.version}")
    return register
