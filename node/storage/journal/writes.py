"""Applies a write inside the writer's transaction, so that acceptor record, value, history and
packs change atomically.

``perform`` rereads and verifies the acceptor record (``rows.py``), runs the operation on it
(``protocol.acceptor``), and stores the result with all related rows. Transactions begin and end in
``group_commit.py``. This module makes only one check: an old version's digest must match the
history (V3). The acceptor record alone cannot show that.

The journal keeps a small pack while an accepted or committed change that is newer than the synced
version uses it.
"""

import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from cachetools import FIFOCache

from node.common.ports.errors import JournalDamaged, StorageError
from node.protocol.consensus.acceptor import (
    Accepted,
    AcceptOp,
    AcceptorRecord,
    CommitOp,
    Op,
    RejoinOp,
    SnapshotOp,
    WriteVerdict,
)
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import SetAside, harder
from node.protocol.messages import InlinePack
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.model.ids import Digest, Position, RepoId
from node.storage.journal.codec import to_text
from node.storage.journal.deferred import Notes
from node.storage.journal.tables import values, versions
from node.storage.journal.tables.departures import SEQUENCE
from node.storage.journal.tables.rows import (
    RegisterRow,
    accepted_sum,
    certificate_sum,
    history_sum,
    pack_sum,
    read_row,
    record_of,
    transaction_sum,
    use_sum,
    write_row,
)

Answer = tuple[WriteVerdict, AcceptorRecord]

Remembered = FIFOCache[str, Accepted]
"""A cache of parsed accepted changes, keyed by their stored text.
It saves parsing a change again in the next two writes."""
ACCEPTED_MAX = 256
ACCEPTED_LENGTH_MAX = 16 * 1024


@dataclass(frozen=True, slots=True)
class OpWrite:
    """A conditional write, together with its timestamp, certificate and inline packs."""

    op: Op
    at_ms: int
    certificate: Certificate | None = None
    packs: Sequence[InlinePack] = ()

    @property
    def size_bytes(self) -> int:
        return sum([len(pack.pack) + len(pack.index) for pack in self.packs]) if self.packs else 0

    def perform(self, db: sqlite3.Connection, remembered: Remembered) -> Answer:
        """Runs the operation on the current record and stores the result."""
        row, accepted = read_row(db, self.op.repository)
        before = record_of(row, accepted, remembered.get(accepted or ""))
        after, verdict = self.op.on(before)
        if verdict is WriteVerdict.REPEATED and isinstance(self.op, CommitOp | SnapshotOp):
            return self._known(db, self.op.change.position), before
        if verdict is not WriteVerdict.DONE:
            return verdict, before

        check_step(before, after)
        moved = _moved(row or RegisterRow(self.op.repository), after)
        if isinstance(self.op, CommitOp):
            moved = self._commit(db, self.op.change, moved)
        elif isinstance(self.op, AcceptOp | RejoinOp) and after.accepted is not before.accepted:
            moved = _store_accepted(db, moved, before, after, self.packs, remembered)
        elif isinstance(self.op, SnapshotOp):
            moved = self._skip(db, self.op, before.committed.version, moved)
        write_row(db, moved)
        return verdict, after

    def _known(self, db: sqlite3.Connection, position: Position) -> WriteVerdict:
        """Handles a commit of an existing version.
        Reports a digest mismatch (V3), otherwise stores any new certificate."""
        row = versions.at(db, self.op.repository, position.version)
        if row is not None and row.digest != position.digest:
            row.check_change()
            return WriteVerdict.DIVERGENT
        if self.certificate is not None:
            store_certificate(db, self.certificate)
        return WriteVerdict.REPEATED

    def _commit(self, db: sqlite3.Connection, change: Change, row: RegisterRow) -> RegisterRow:
        """Stores a committed change. ``row`` must already have the new position.
        Returns the row with the new value."""
        sequence = add_history(db, change, self.certificate, self.at_ms)
        _store_packs(db, change, "committed", self.packs)
        return values.store_change(db, row, change, sequence)

    def _skip(
        self, db: sqlite3.Connection, op: SnapshotOp, since: int, row: RegisterRow
    ) -> RegisterRow:
        """Like ``_commit``, but stores a snapshot.
        The changes between version ``since`` and the snapshot are skipped (K9)."""
        sequence = add_history(db, op.change, self.certificate, self.at_ms)
        newer = {
            each.pack.sha256: each.version
            for each in op.register.packs.values()
            if each.version > since
        }
        _store_uses(db, op.repository, "committed", newer, self.packs)
        if since + 1 < row.version:
            first_skipped = row.skipped.start or since + 1
            row = row.with_skipped(range(first_skipped, row.version))
        return values.store_value(db, row._replace(sequence=sequence), op.register)


def add_history(
    db: sqlite3.Connection,
    change: Change,
    certificate: Certificate | None,
    at_ms: int,
    sequence: int | None = None,
) -> int:
    """Adds a history row and returns its sequence number, by default the next unused one."""
    repository = change.repository
    position = change.position
    if certificate is not None:
        matches = certificate.repository == repository and certificate.position == position
        if not matches:
            raise StorageError(
                "the commit's certificate belongs to another change; nothing was written"
            )

    version = position.version
    text = to_text(change)
    proof = to_text(certificate) if certificate else None
    sums = (
        history_sum(repository, version, position.digest, text, at_ms),
        certificate_sum(repository, version, proof),
    )
    columns = (sequence, repository, version, position.digest, text, proof, at_ms, *sums)
    sequence = db.execute(_ADD_HISTORY, columns).lastrowid

    for request in change.requests:
        db.execute(_ADD_TXN, (request.txn, repository, version))
        if request.key is not None:
            db.execute(_ADD_KEY, (repository, request.key, version))
    assert sequence is not None
    return sequence


def check_step(before: AcceptorRecord, after: AcceptorRecord) -> None:
    """Checks the invariants between consecutive records, on every write.
    Each record validates its own fields separately."""
    if after.promised < before.promised or after.accepted_ballot < before.accepted_ballot:
        raise StorageError(
            f"invariant: a promised or accepted ballot would decrease ({before} → {after}); "
            "nothing was written"
        )
    if after.committed.version < before.committed.version:
        raise StorageError(
            f"invariant: the committed version would decrease ({before} → {after}); "
            "nothing was written"
        )


def set_aside(db: sqlite3.Connection, repository: RepoId, aside: SetAside) -> None:
    row, _ = read_row(db, repository)
    row = row or RegisterRow(repository)
    kept = harder(row.set_aside, aside)
    if kept != row.set_aside:
        write_row(db, row.with_aside(kept))


def store_certificate(db: sqlite3.Connection, certificate: Certificate) -> None:
    """Adds the certificate to its history row, if the row has none yet.
    Does nothing if their digests differ."""
    repository = certificate.repository
    position = certificate.position
    text = to_text(certificate)
    old = versions.packed_at(db, repository, position.version)
    if old is not None and old.digest == position.digest and old.certificate is None:
        versions.thaw(db, repository, position.version)
    checksum = certificate_sum(repository, position.version, text)
    db.execute(_ADD_CERTIFICATE, (text, checksum, repository, position.version, position.digest))


def keep_notes(db: sqlite3.Connection, notes: Notes) -> list[JournalDamaged]:
    """Writes all queued notes. A synced version never decreases, and never exceeds the committed
    version. If a note's row is damaged, only that note is skipped. Returns the damage that was
    found."""
    damaged: list[JournalDamaged] = []
    for repository, version in notes.synced.items():
        try:
            _mark_synced(db, repository, version)
        except JournalDamaged as error:
            damaged.append(error)
    for certificate in notes.certificates.values():
        try:
            store_certificate(db, certificate)
        except JournalDamaged as error:
            damaged.append(error)
    for record in notes.transactions.values():
        settled = int(record.outcome is not None and record.outcome is not OutcomeKind.UNKNOWN)
        row = (str(record.txn), settled, record.submitted_at_ms, to_text(record))
        db.execute(_KEEP_TRANSACTION, (*row, transaction_sum(*row)))
    return damaged


def trim_transactions(db: sqlite3.Connection, transactions_max: int) -> None:
    """Deletes the records that exceed the limit.
    Settled records are deleted first, and older ones before newer ones."""
    (count,) = db.execute("SELECT COUNT(*) FROM transactions").fetchone()
    if count > transactions_max:
        db.execute(_TRIM_TRANSACTIONS, (count - transactions_max,))


def _moved(row: RegisterRow, record: AcceptorRecord) -> RegisterRow:
    """Returns the row with its acceptor record replaced.
    The accepted change is stored in a separate row."""
    ballot = record.promised
    committed = record.committed
    return row._replace(
        promised_round=ballot.round,
        promised_node=ballot.node,
        promised_attempt=ballot.attempt,
        version=committed.version,
        digest=committed.digest,
        in_doubt=int(record.in_doubt is not None),
    )


def _store_accepted(
    db: sqlite3.Connection,
    row: RegisterRow,
    before: AcceptorRecord,
    after: AcceptorRecord,
    packs: Sequence[InlinePack],
    remembered: Remembered,
) -> RegisterRow:
    assert after.accepted is not None
    repository = row.repository
    text = to_text(after.accepted)
    if len(text) <= ACCEPTED_LENGTH_MAX:
        remembered[text] = after.accepted
    total = accepted_sum(repository, text)
    db.execute("INSERT OR REPLACE INTO accepted VALUES (?, ?, ?)", (repository, text, total))

    let_go = _packs_of(before)
    if let_go:
        db.execute(
            "DELETE FROM pack_uses WHERE repository = ? AND role = 'accepted'", (repository,)
        )
    if after.accepted.change is not None and after.accepted.base.version >= row.synced:
        _store_packs(db, after.accepted.change, "accepted", packs)
    _drop_unused(db, let_go)
    return row._replace(accepted_sum=total)


def _packs_of(record: AcceptorRecord) -> set[str]:
    change = record.accepted.change if record.accepted else None
    return {pack.sha256 for pack in change.packs} if change else set()


def _store_packs(
    db: sqlite3.Connection, change: Change, role: str, packs: Sequence[InlinePack]
) -> None:
    named = {pack.sha256: change.base.version + 1 for pack in change.packs}
    _store_uses(db, change.repository, role, named, packs)


def _store_uses(
    db: sqlite3.Connection,
    repository: RepoId,
    role: str,
    named: Mapping[Digest, int],
    packs: Sequence[InlinePack],
) -> None:
    """``named`` maps each pack to the version that needs it.
    Stores this mapping, and any of these packs found in ``packs``."""
    for sha256, version in named.items():
        use = (sha256, repository, role, version)
        db.execute("INSERT OR IGNORE INTO pack_uses VALUES (?, ?, ?, ?, ?)", (*use, use_sum(*use)))
    for pack in packs:
        if pack.sha256 in named:
            row = (pack.sha256, pack.pack, pack.index)
            db.execute(
                "INSERT OR IGNORE INTO inline_packs VALUES (?, ?, ?, ?)", (*row, pack_sum(*row))
            )


def _drop_unused(db: sqlite3.Connection, candidates: Iterable[str]) -> None:
    db.executemany(_DROP_PACK, [(sha256, sha256) for sha256 in candidates])


def _mark_synced(db: sqlite3.Connection, repository: RepoId, synced: int) -> None:
    """Marks the version as synced, and drops the packs that are no longer needed."""
    row, _ = read_row(db, repository)
    if row is None:
        return
    synced = min(synced, row.version)
    if synced <= row.synced:
        return

    write_row(db, row._replace(synced=synced))
    named = [sha256 for (sha256,) in db.execute(_USES_SYNCED, (repository,))]
    if named:
        db.execute(_DROP_SYNCED_USES, (repository, repository))
        _drop_unused(db, named)


_ADD_HISTORY = f"""
    INSERT INTO history (sequence, repository, version, digest, change, certificate,
        committed_at_ms, sum, certificate_sum)
    VALUES (COALESCE(?, {SEQUENCE} + 1), ?, ?, ?, ?, ?, ?, ?, ?)"""
_ADD_TXN = "INSERT OR IGNORE INTO history_txns VALUES (?, ?, ?)"
_ADD_KEY = """
    INSERT INTO history_keys VALUES (?, ?, ?)
    ON CONFLICT (repository, key) DO UPDATE SET version = MIN(version, excluded.version)"""
_ADD_CERTIFICATE = """
    UPDATE history SET certificate = ?, certificate_sum = ?
    WHERE repository = ? AND version = ? AND digest = ? AND certificate IS NULL"""
_USES_SYNCED = """
    SELECT DISTINCT sha256 FROM pack_uses JOIN registers USING (repository)
    WHERE repository = ? AND pack_uses.version <= synced"""
_DROP_SYNCED_USES = """
    DELETE FROM pack_uses WHERE repository = ?
    AND version <= (SELECT synced FROM registers WHERE repository = ?)"""
_DROP_PACK = """
    DELETE FROM inline_packs WHERE sha256 = ? AND NOT EXISTS (
        SELECT 1 FROM pack_uses JOIN registers USING (repository)
        WHERE sha256 = ? AND pack_uses.version > registers.synced)"""
_KEEP_TRANSACTION = "INSERT OR REPLACE INTO transactions VALUES (?, ?, ?, ?, ?)"
_TRIM_TRANSACTIONS = """
    DELETE FROM transactions WHERE txn IN (
        SELECT txn FROM transactions ORDER BY settled DESC, submitted_at_ms LIMIT ?)"""
