"""The journal's rows and their checksums. Each checksum is written with its row, and verified
whenever the protocol reads it.

A disk may return different bytes than were written, and SQLite does not notice as long as its pages
are well-formed: a flipped bit in ``promised`` loses a promise. So every row carries 64 bits of
BLAKE2b over its table's name and its columns, including the keys, so that rows cannot be mixed up.
A repository's row also covers its rows in other tables. ``accepted_sum`` is the checksum of its
accepted row, or 0 if there is none. ``refs_sum`` is the XOR of the checksums of all its refs, and
the other tables work the same way. So missing rows are detected too.

A row of ``registers`` has two checksums. ``sum`` covers the acceptor record, whose loss forces the
node to rejoin (R4). ``value_sum`` covers the columns that can be rebuilt from history. Contract:
every change to a row goes through this module. ``verify.py`` checks the rows that are not otherwise
read.

Reference: "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan et al., FAST 2018): a
corrupted record must never be mistaken for one that was never written.
"""

import sqlite3
from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

import msgspec

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.protocol.consensus.acceptor import Accepted, AcceptorRecord
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.model.ids import ORIGIN, Ballot, Digest, NodeId, Position, RepoId
from node.storage.journal.codec import read_accepted

DATA_TABLES = ("accepted", "refs", "packs", "files", "locks", "history", "history_blocks")
"""The tables that hold a repository's data, besides its row in ``registers``."""
INDEX_TABLES = ("history_txns", "history_keys", "pack_uses")
"""The tables that a repair can rebuild from that data."""

_encode = msgspec.msgpack.Encoder().encode


class RegisterRow(NamedTuple):
    """One row of ``registers``, column for column, without its two sums."""

    repository: str
    promised_round: int = 0
    promised_node: str = ""
    promised_attempt: int = 0
    version: int = 0
    digest: str = ORIGIN.digest
    in_doubt: int = 0
    accepted_sum: int = 0
    sequence: int = 0
    present: int = 0
    name: str = ""
    head: str = ""
    voters: str | None = None
    floor: int = 0
    """``Register.deleted_at_version``."""
    marked: int = 0
    refs_sum: int = 0
    packs_sum: int = 0
    files_sum: int = 0
    locks_sum: int = 0
    dropped: int = 0
    skipped_start: int = 0
    skipped_stop: int = 0
    synced: int = 0
    aside: str = ""
    """The name of the ``Cause`` for which the replica is set aside, or an empty string."""
    aside_detail: str = ""

    @property
    def set_aside(self) -> SetAside | None:
        return SetAside(Cause[self.aside], self.aside_detail) if self.aside else None

    def with_aside(self, aside: SetAside | None) -> RegisterRow:
        cause, detail = (aside.cause.name, aside.detail) if aside else ("", "")
        return self._replace(aside=cause, aside_detail=detail)

    @property
    def skipped(self) -> range:
        return range(self.skipped_start, self.skipped_stop)

    def with_skipped(self, versions: range) -> RegisterRow:
        start, stop = (versions.start, versions.stop) if versions else (0, 0)
        return self._replace(skipped_start=start, skipped_stop=stop)

    @property
    def record_sum(self) -> int:
        return row_sum("registers", *self[:_RECORD])

    @property
    def value_sum(self) -> int:
        return row_sum("registers value", self.repository, *self[_RECORD:])


_RECORD = RegisterRow._fields.index("sequence")
"""The columns before this index make up the acceptor record."""


class HistoryRow(NamedTuple):
    """One row of ``history``, column for column."""

    sequence: int
    repository: str
    version: int
    digest: str
    change: str
    certificate: str | None
    committed_at_ms: int
    sum: int
    certificate_sum: int

    @classmethod
    def of(
        cls,
        sequence: int,
        repository: str,
        version: int,
        digest: str,
        change: str,
        certificate: str | None,
        at_ms: int,
    ) -> HistoryRow:
        return cls(
            sequence=sequence,
            repository=repository,
            version=version,
            digest=digest,
            change=change,
            certificate=certificate,
            committed_at_ms=at_ms,
            sum=history_sum(repository, version, digest, change, at_ms),
            certificate_sum=certificate_sum(repository, version, certificate),
        )

    @property
    def text_bytes(self) -> int:
        return len(self.digest) + len(self.change) + len(self.certificate or "")

    def check(self) -> None:
        """Raises ``JournalDamaged``."""
        self.check_change()
        if certificate_sum(self.repository, self.version, self.certificate) != self.certificate_sum:
            detail = "a certificate is corrupt"
            raise JournalDamaged(
                RepoId(self.repository), DamagedPart.CERTIFICATE, detail, self.version
            )

    def check_change(self) -> None:
        """Like ``check``, but does not verify the certificate."""
        computed = history_sum(
            self.repository, self.version, self.digest, self.change, self.committed_at_ms
        )
        if computed != self.sum:
            detail = "a committed change is corrupt"
            raise JournalDamaged(RepoId(self.repository), DamagedPart.HISTORY, detail, self.version)


AMONG = "IN (SELECT value FROM json_each(?))"


def among(repositories: Iterable[RepoId]) -> tuple[str]:
    """Returns the parameter for ``AMONG``, which lets one statement handle many repositories."""
    return (msgspec.json.encode(list(repositories)).decode(),)


def row_sum(table: str, *columns: object) -> int:
    """Returns a row's 64-bit checksum. SQLite must return the values (text, integer, bytes, NULL)
    exactly as they were written.

    MessagePack encodes each such value in only one way, with its type and length, so different rows
    have different encodings.
    """
    try:
        encoded = _encode((table, *columns))
    except UnicodeEncodeError:
        # A lone surrogate: the disk returned invalid UTF-8, which this program never writes.
        encoded = ascii((table, *columns)).encode()
    return int.from_bytes(blake2b(encoded, digest_size=8).digest(), "big", signed=True)


def accepted_sum(repository: str, accepted: str) -> int:
    return row_sum("accepted", repository, accepted)


def history_sum(
    repository: str, version: int, digest: str, change: str, committed_at_ms: int
) -> int:
    return row_sum("history", repository, version, digest, change, committed_at_ms)


def certificate_sum(repository: str, version: int, certificate: str | None) -> int:
    """Certificates have their own checksum, because they may arrive after their change and can be
    downloaded again."""
    return row_sum("certificate", repository, version, certificate)


def pack_sum(sha256: str, pack: bytes, index: bytes) -> int:
    return row_sum("inline_packs", sha256, pack, index)


def use_sum(sha256: str, repository: str, role: str, version: int) -> int:
    return row_sum("pack_uses", sha256, repository, role, version)


def transaction_sum(txn: str, settled: int, submitted_at_ms: int, record: str) -> int:
    return row_sum("transactions", txn, int(settled), submitted_at_ms, record)


def read_row(db: sqlite3.Connection, repository: RepoId) -> tuple[RegisterRow | None, str | None]:
    """Returns the repository's row and the text of its accepted change, both verified.

    Raises:
        JournalDamaged: the acceptor record is damaged (RECORD), or only the register's value is
            damaged (VALUE).
    """
    row, text = read_record_row(db, repository)
    if row is None:
        return None, None
    fields, value_sum = row
    if fields.value_sum != value_sum:
        raise JournalDamaged(repository, DamagedPart.VALUE, "the register's value is corrupt")
    return fields, text


def read_record_row(
    db: sqlite3.Connection, repository: RepoId
) -> tuple[tuple[RegisterRow, int] | None, str | None]:
    """Like ``read_row``, but verifies only the acceptor record.
    Returns ((row, value checksum), accepted text)."""
    found = db.execute(_READ, (repository,)).fetchone()
    if found is None:
        if db.execute(_TRACES, (repository, repository)).fetchone():
            raise JournalDamaged(repository, DamagedPart.RECORD, "the acceptor record is missing")
        return None, None

    *columns, record_sum, value_sum, accepted, kept_sum = found
    row = RegisterRow(*columns)
    if row.record_sum != record_sum:
        raise JournalDamaged(repository, DamagedPart.RECORD, "the acceptor record is corrupt")
    computed_sum = 0 if accepted is None else accepted_sum(repository, accepted)
    if computed_sum != row.accepted_sum or (kept_sum or 0) != row.accepted_sum:
        raise JournalDamaged(repository, DamagedPart.RECORD, "the accepted change is corrupt")
    return (row, value_sum), accepted


def record_of(
    row: RegisterRow | None, accepted: str | None, parsed: Accepted | None = None
) -> AcceptorRecord:
    """Returns the acceptor record of a verified row.
    Pass the accepted change as ``parsed`` if it is already decoded."""
    if row is None:
        return AcceptorRecord()
    return AcceptorRecord(
        promised=Ballot(row.promised_round, NodeId(row.promised_node), row.promised_attempt),
        accepted=parsed or (read_accepted(accepted) if accepted is not None else None),
        committed=Position(row.version, Digest(row.digest)),
    )


def write_row(db: sqlite3.Connection, row: RegisterRow) -> None:
    db.execute(_WRITE, (*row, row.record_sum, row.value_sum))


_COLUMNS = ", ".join(RegisterRow._fields)
_QUALIFIED = ", ".join(f"r.{column}" for column in RegisterRow._fields)
_READ = f"""
    SELECT {_QUALIFIED}, r.sum, r.value_sum, a.accepted, a.sum
    FROM registers AS r LEFT JOIN accepted AS a USING (repository) WHERE r.repository = ?"""
_WRITTEN = (*RegisterRow._fields, "sum", "value_sum")
_WRITE = f"""
    INSERT INTO registers ({_COLUMNS}, sum, value_sum) VALUES ({", ".join("?" * len(_WRITTEN))})
    ON CONFLICT (repository) DO UPDATE SET
    {", ".join(f"{column} = excluded.{column}" for column in _WRITTEN[1:])}"""
_TRACES = (
    "SELECT 1 FROM accepted WHERE repository = ? "
    "UNION ALL SELECT 1 FROM history WHERE repository = ? LIMIT 1"
)
"""Finds a repository's rows in other tables.
If they exist but the ``registers`` row is missing, that row's key is damaged."""
