"""Snapshots let a node that is far behind skip history. A snapshot contains a repository's value
and its last change (K6).

The certificate proves that the change is committed, and the change contains the digest of the
value. The receiver can thus verify a snapshot from any node. The value is sent in pages.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from itertools import islice

from node.protocol.messages import HistoryEntry, Outline, SnapshotPage
from node.protocol.model.certificate import Certificate
from node.protocol.model.ids import Position, RefName, RepoId
from node.protocol.model.lfs import FileTable
from node.protocol.model.names import check_stored_ref
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.register import Register
from node.protocol.model.table import Table
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.unset import UNSET

REFS_PER_PAGE = 5000
PACKS_PER_PAGE = 128

FAR = 256
REFS_PER_CHANGE = 50
"""Fetching one change costs about as much as copying this many refs."""
PACKS_MAX = 2048
"""A repository with more packs than this is fetched as history, not as a snapshot, so that the
packs arrive in batches."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A committed value, ``register``, and the history entry of the change that led to it."""

    register: Register
    entry: HistoryEntry

    def page(self, number: int) -> SnapshotPage:
        value = self.register
        start = number * REFS_PER_PAGE
        end = (number + 1) * REFS_PER_PAGE
        refs = value.refs.part(start, end)
        files = tuple(islice(value.files.values(), start, end))
        locks = tuple(islice(value.locks.values(), start, end))
        packs_start = number * PACKS_PER_PAGE
        packs_end = packs_start + PACKS_PER_PAGE
        listed = islice(value.packs.values(), packs_start, packs_end)
        more = _entries(value) > end or len(value.packs) > packs_end

        outline = Outline(
            entry=self.entry,
            voters=value.voters,
            exists=value.exists,
            name=value.name,
            head=value.head,
            deleted_at_version=value.deleted_at_version,
            marked=value.marked,
            dropped=value.dropped,
            labeled=value.labeled or UNSET,
            chosen_format=value.chosen_format or UNSET,
        )
        rows = tuple((name, ref.oid, ref.peeled) for name, ref in refs)
        return SnapshotPage(
            version=value.position.version,
            outline=None if number else outline,
            refs=rows,
            pack_list=tuple(listed),
            more=more,
            packs=(),
            files=files,
            locks=locks,
        )


def is_shorter(register: Register, since: int) -> bool:
    """Whether fetching a snapshot of ``register`` is less work than fetching its history after
    version ``since``."""
    behind = register.position.version - since
    return behind > FAR + _entries(register) // REFS_PER_CHANGE and len(register.packs) <= PACKS_MAX


def _entries(register: Register) -> int:
    return max(len(register.refs), len(register.files), len(register.locks))


def proved(
    repository: RepoId,
    pages: Sequence[SnapshotPage],
    flaw: Callable[[VoterSet, Certificate], str | None],
    known_committed: Collection[Position] = (),
    table: Callable[[dict[RefName, Ref]], RefTable] = RefTable,
) -> Snapshot:
    """Assemble and verify a snapshot. It needs no certificate if its position is in
    ``known_committed``. ``table`` builds the ref table. If the caller has removed refs from the
    pages, ``table`` must add them back.

    Raises:
        HistoryRefused: the snapshot cannot be verified.
    """
    outline = pages[0].outline
    if outline is None or outline.entry.change.repository != repository:
        raise HistoryRefused(f"the reply is not a snapshot of {repository}")
    change = outline.entry.change
    certificate = outline.entry.certificate
    position = change.position
    if certificate is None and position not in known_committed:
        raise HistoryRefused(f"there is no proof that version {position.version} is committed")
    if certificate is not None:
        foreign = (certificate.repository, certificate.position) != (repository, position)
        reason: str | None
        if foreign:
            reason = "it belongs to another change"
        else:
            reason = flaw(change.voters_before(outline.voters), certificate)
        if reason:
            raise HistoryRefused(
                f"the certificate of version {position.version} is invalid: {reason}"
            )

    try:
        rows = (row for page in pages for row in page.refs)
        refs = table({check_stored_ref(name): Ref(oid, peeled) for name, oid, peeled in rows})
    except ValueError as error:
        raise HistoryRefused(f"a snapshot has a bad ref: {error}") from error
    packs = Table({each.pack.name: each for page in pages for each in page.pack_list})
    register = Register(
        repository=repository,
        voters=outline.voters,
        position=position,
        exists=outline.exists,
        name=outline.name,
        head=outline.head,
        refs=refs,
        deleted_at_version=outline.deleted_at_version,
        packs=packs,
        marked=outline.marked,
        files=FileTable({each.file.sha256: each for page in pages for each in page.files}),
        dropped=outline.dropped,
        locks=Table({lock.path: lock for page in pages for lock in page.locks}),
        labeled=outline.labeled or 0,
        chosen_format=outline.chosen_format or None,
    )
    if register.value != change.value:
        raise HistoryRefused(
            f"the snapshot is not the value that was committed at version {position.version}"
        )
    return Snapshot(register, outline.entry)
