"""Stores the journal's own incarnation and member record, and the known incarnations of other nodes
(R4).

    life       one row: counts of starts and of writes (acceptor records, grants), and the member
               record
    enrolled   newer incarnations of other nodes; each is stored before this node grants it
    seen       the newest epoch that this node has seen from each peer; written lazily

Everything except ``seen`` is durable when the call returns. A start is counted before the journal
is used for anything else. A write is counted in its own transaction.
"""

import asyncio
import secrets
import sqlite3
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Protocol

import msgspec

from node.common.ports.errors import JournalDamaged, StorageError
from node.protocol.messages import Enrolment, HeldRecord
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.released_text import RejoinFlag
from node.protocol.recovery.epochs import JournalEpoch, MemberRecord, MemberState
from node.protocol.recovery.founding import merge_founders
from node.protocol.recovery.incarnations import FIRST, Incarnations, merged
from node.storage.journal.codec import epoch_from_text, epoch_to_text, read_voters
from node.storage.journal.tables import timelines, unrestored
from node.storage.journal.tables.departures import departure
from node.storage.journal.tables.rows import (
    AMONG,
    DATA_TABLES,
    INDEX_TABLES,
    RegisterRow,
    among,
    read_row,
    record_of,
    row_sum,
)

RECORDS_PAGE_BYTES_MAX = 16 * 1024**2
"""The size limit for the accepted changes in one page of records.
A page always contains at least one record."""

TABLES = """
-- how often the journal was opened and by which process last, acceptor records written, now and when that process began, and
-- what it is worth (R4); sum is over this row but for writes, and over all that is enrolled
CREATE TABLE life (
    one INTEGER PRIMARY KEY CHECK (one = 1), boot INTEGER NOT NULL, nonce TEXT NOT NULL, writes INTEGER NOT NULL,
    began INTEGER NOT NULL, state TEXT NOT NULL, founders TEXT NOT NULL, reason TEXT NOT NULL, since_ms INTEGER NOT NULL,
    tried INTEGER NOT NULL, sum INTEGER NOT NULL
) STRICT;
CREATE TABLE enrolled (node TEXT PRIMARY KEY, incarnation INTEGER NOT NULL, life TEXT NOT NULL) STRICT, WITHOUT ROWID;
CREATE TABLE seen (node TEXT PRIMARY KEY, life TEXT NOT NULL, sum INTEGER NOT NULL) STRICT, WITHOUT ROWID;
"""  # noqa: E501  (SQLite stores this text, so it must not change)

DAMAGED = "its record of node incarnations is not what was written"
"""The reason shown when damage to these tables forces the node to rejoin.
Rejoining restores the granted incarnations too."""


class Submit(Protocol):
    """Queues a write for the journal's writer thread."""

    def __call__[T](self, work: Callable[[sqlite3.Connection], T], /) -> asyncio.Future[T]: ...


class Run(Protocol):
    """Runs a query in one of the journal's reader threads."""

    async def __call__[T](self, question: Callable[[sqlite3.Connection], T], /) -> T: ...


def create(db: sqlite3.Connection) -> None:
    """Creates the rows, in the transaction that creates the other tables."""
    for statement in TABLES.split(";\n"):
        db.execute(statement)
    db.execute(
        "INSERT INTO life VALUES (1, 0, '', 0, 0, ?, '[]', '', 0, 0, 0)", (MemberState.NEW.value,)
    )
    _seal(db)


def count_start(db: sqlite3.Connection) -> None:
    """Durably counts a start, before this process sends anything.
    If these rows are damaged, the node has to rejoin."""
    db.execute("BEGIN IMMEDIATE")
    (kept,) = db.execute("SELECT sum FROM life").fetchone() or (None,)
    if kept != _sum(db):
        db.execute("DELETE FROM enrolled")
        since_ms = time.time_ns() // 1_000_000
        row = (MemberState.REJOINING.value, DAMAGED, since_ms)
        db.execute("INSERT OR IGNORE INTO life VALUES (1, 0, '', 0, 0, '', '[]', '', 0, 0, 0)")
        db.execute(
            "UPDATE life SET state = ?, founders = '[]', reason = ?, since_ms = ?, tried = 0", row
        )

    if unrestored.is_damaged(db):
        mark_lost(db, unrestored.DAMAGED, time.time_ns() // 1_000_000)
        unrestored.replace(db, ())

    db.execute(
        "UPDATE life SET boot = boot + 1, nonce = ?, began = writes", (secrets.token_hex(8),)
    )
    _seal(db)
    timelines.begin_next(db)
    db.execute("COMMIT")


def mark_lost(db: sqlite3.Connection, reason: str, at_ms: int) -> None:
    """Marks the node as rejoining because the journal has lost a write.
    Call it in a transaction, before anything is sent."""
    row = (MemberState.REJOINING.value, reason, at_ms, MemberState.REJOINING.value)
    db.execute("UPDATE life SET state = ?, reason = ?, since_ms = ? WHERE state != ?", row)
    _seal(db)


def mark_torn(db: sqlite3.Connection) -> None:
    """Marks the database as untrusted, even if it is readable.
    Call it in a transaction, and only while the node rejoins."""
    if read_member_record(db).state is not MemberState.REJOINING:
        raise StorageError("a journal may be rewritten only while its node is rejoining")
    _write_torn(db, torn=True)


def mark_intact(db: sqlite3.Connection) -> None:
    _write_torn(db, torn=False)


def _write_torn(db: sqlite3.Connection, *, torn: bool) -> None:
    flag = RejoinFlag.decode(read_member_record(db).reason)
    db.execute("UPDATE life SET reason = ?", (replace(flag, torn=torn).encode(),))
    _seal(db)


def is_torn(db: sqlite3.Connection) -> bool:
    record = read_member_record(db)
    return record.state is MemberState.REJOINING and RejoinFlag.decode(record.reason).torn


def _sum(db: sqlite3.Connection) -> int:
    query = "SELECT boot, nonce, began, state, founders, reason, since_ms, tried FROM life"
    columns = list(db.execute(query).fetchone() or ())
    enrolled = db.execute("SELECT node, incarnation, life FROM enrolled ORDER BY node").fetchall()
    for row in enrolled:
        columns.extend(row)
    return row_sum("life", *columns)


def _seal(db: sqlite3.Connection) -> None:
    db.execute("UPDATE life SET sum = ?", (_sum(db),))


class SqliteEpochs:
    """Implements ``ports.Epochs``.
    Its fields cache the rows, and are updated only after the rows are durable."""

    def __init__(self, journal: str, db: sqlite3.Connection, left: unrestored.Unrestored) -> None:
        self._journal = journal
        self.epoch = read_epoch(db, journal)
        self.member_record = read_member_record(db)
        enrolled = db.execute("SELECT node, incarnation FROM enrolled").fetchall()
        self._enrolled = {NodeId(node): incarnation for node, incarnation in enrolled}
        rows = db.execute("SELECT node, life, sum FROM seen").fetchall()
        self.seen: Mapping[NodeId, JournalEpoch] = {
            NodeId(node): epoch_from_text(epoch)
            for node, epoch, kept_sum in rows
            if row_sum("seen", node, epoch) == kept_sum
        }
        self.unrestored = left

        self._written = False
        """Whether the current transaction raised the write count. Writer thread only."""

    def begin(
        self,
        submit: Submit,
        submit_unhurried: Submit,
        submit_renumbering: Submit,
        run: Run,
        dropping: Callable[[sqlite3.Connection, RepoId], None],
    ) -> None:
        """Sets the functions that run writes and reads on the journal's own threads. The
        ``dropping`` callback runs before a repository's rows are deleted."""
        self._dropping = dropping
        self._submit = submit
        self._submit_unhurried = submit_unhurried
        self._submit_renumbering = submit_renumbering
        self._run = run

    @property
    def incarnations(self) -> Incarnations:
        return merged(tuple(self._enrolled.items())) if self._enrolled else ()

    async def found(self, founders: Sequence[str], at_ms: int) -> None:
        tried = self.member_record.tried
        record = MemberRecord(MemberState.MEMBER, tuple(founders), since_ms=at_ms, tried=tried)
        await self._stand(record)

    async def add_founders(self, founders: Sequence[str]) -> None:
        def write(db: sqlite3.Connection) -> None:
            stored = read_member_record(db)
            _write_member_record(db, replace(stored, founders=tuple(founders)))

        await self._submit(write)
        all_founders = merge_founders(self.member_record.founders, founders)
        self.member_record = replace(self.member_record, founders=all_founders)

    async def mark_rejoining(self, reason: str, at_ms: int) -> None:
        record = self.member_record
        if record.state is not MemberState.REJOINING:
            record = replace(
                record, state=MemberState.REJOINING, reason=str(reason), since_ms=at_ms
            )
        await self._stand(record)

    async def keep_attempt(self, incarnation: int) -> None:
        tried = max(self.member_record.tried, incarnation)
        await self._stand(replace(self.member_record, tried=tried))

    async def clear_rejoining(
        self, incarnation: int, incarnations: Incarnations, at_ms: int
    ) -> None:
        known = merged(self.incarnations, incarnations)
        record = MemberRecord(MemberState.MEMBER, since_ms=at_ms, tried=self.member_record.tried)
        await self._submit_renumbering(lambda db: _clear(db, record, incarnation, known))
        self._remember(record)
        self.epoch = replace(self.epoch, incarnation=incarnation)
        self._enrolled = dict(known)

    async def enrol(self, node: NodeId, incarnation: int, epoch: str) -> Enrolment:
        known = await self._submit(lambda db: self._enrol(db, node, incarnation, epoch))
        highest, _ = known
        self._enrolled[node] = max(self._enrolled.get(node, FIRST), highest)
        granted = incarnation > FIRST and known == (incarnation, epoch)
        return Enrolment(granted, highest)

    def _enrol(
        self, db: sqlite3.Connection, node: NodeId, incarnation: int, epoch: str
    ) -> tuple[int, str]:
        """Stores a granted incarnation.
        This raises the write count, so peers notice if a journal rollback loses the grant."""
        changes = db.total_changes
        known = _enrol(db, node, incarnation, epoch)
        if db.total_changes != changes:
            self.count(db)
        return known

    async def keep_seen(
        self, seen: Mapping[NodeId, JournalEpoch], *, unhurried: bool = False
    ) -> None:
        submit = self._submit_unhurried if unhurried else self._submit
        texts = [(str(node), epoch_to_text(epoch)) for node, epoch in seen.items()]
        rows = [(*row, row_sum("seen", *row)) for row in texts]
        await submit(
            lambda db: db.executemany("INSERT OR REPLACE INTO seen VALUES (?, ?, ?)", rows).rowcount
        )
        self.seen = {**self.seen, **seen}

    async def records(
        self, after: str, limit: int, members: VoterSet
    ) -> tuple[Sequence[HeldRecord], bool]:
        return await self._run(lambda db: read_records(db, after, limit, members))

    async def records_of(
        self, repositories: Sequence[RepoId], members: VoterSet
    ) -> Mapping[RepoId, HeldRecord | None]:
        return await self._run(lambda db: _read_named(db, repositories, members))

    def unrestored_page(self, after: str, limit: int) -> Sequence[RepoId]:
        return self.unrestored.page(after, limit)

    async def set_unrestored(self, repositories: Collection[RepoId]) -> None:
        self.unrestored.rows = await self._submit(lambda db: unrestored.replace(db, repositories))

    async def add_unrestored(self, repositories: Collection[RepoId]) -> None:
        added = await self._submit(lambda db: unrestored.add(db, repositories))
        self.unrestored.rows += added

    async def mark_restored(self, *repositories: RepoId) -> None:
        def recount(removing: asyncio.Future[int]) -> None:
            if not removing.exception():
                self.unrestored.rows -= removing.result()

        removing = self._submit(lambda db: unrestored.remove(db, repositories))
        removing.add_done_callback(recount)
        await asyncio.shield(removing)  # the rows are removed even if the caller is cancelled

    def count(self, db: sqlite3.Connection) -> None:
        """Increments the write count.
        Call it in the same transaction that writes an acceptor record."""
        db.execute("UPDATE life SET writes = writes + 1")
        self._written = True

    def committed(self, db: sqlite3.Connection) -> None:
        """Called when a transaction is durable, before its callers are woken."""
        if self._written:
            self.epoch = read_epoch(db, self._journal)
            self._written = False

    async def forget(self, repository: RepoId) -> None:
        await self._submit_renumbering(lambda db: self._forget(db, repository))

    def _forget(self, db: sqlite3.Connection, repository: RepoId) -> None:
        self._dropping(db, repository)
        _forget(db, repository)

    async def _stand(self, record: MemberRecord) -> None:
        await self._submit(lambda db: _write_member_record(db, record))
        self._remember(record)

    def _remember(self, record: MemberRecord) -> None:
        founders = merge_founders(self.member_record.founders, record.founders)
        self.member_record = replace(record, founders=founders)


def rewrite_unchanged(db: sqlite3.Connection) -> None:
    """Causes a write and a sync, but changes nothing.
    It takes two steps, because SQLite skips a write of the same value."""
    db.execute("UPDATE life SET writes = writes + 1")
    db.execute("UPDATE life SET writes = writes - 1")


def read_epoch(db: sqlite3.Connection, journal: str) -> JournalEpoch:
    (incarnation,) = db.execute("SELECT incarnation FROM identity").fetchone()
    boot, boot_id, writes, writes_at_boot = db.execute(
        "SELECT boot, nonce, writes, began FROM life"
    ).fetchone()
    return JournalEpoch(incarnation, journal, boot, boot_id, writes, writes_at_boot)


def read_member_record(db: sqlite3.Connection) -> MemberRecord:
    query = "SELECT state, founders, reason, since_ms, tried FROM life"
    state, founders, reason, since_ms, tried = db.execute(query).fetchone()
    return MemberRecord(
        state=MemberState(state),
        founders=msgspec.json.decode(founders, type=tuple[str, ...]),
        reason=reason,
        since_ms=since_ms,
        tried=tried,
    )


def read_records(
    db: sqlite3.Connection, after: str, limit: int, members: VoterSet
) -> tuple[list[HeldRecord], bool]:
    """Returns one page in key order, and whether more follow. If a repository was never created,
    its voters are ``members``.

    Raises:
        JournalDamaged: a record is corrupt, and must not be sent.
    """
    page: list[HeldRecord] = []
    size_bytes = 0
    names = db.execute(
        "SELECT repository FROM registers WHERE repository > ? ORDER BY repository", (after,)
    )
    for (repository,) in names:
        row, text = read_row(db, RepoId(repository))
        assert row is not None
        size_bytes += len(text or "")
        if len(page) == limit or (page and size_bytes > RECORDS_PAGE_BYTES_MAX):
            return page, True
        page.append(_held(row, text, members))
    return page, False


def _read_named(
    db: sqlite3.Connection, repositories: Sequence[RepoId], members: VoterSet
) -> dict[RepoId, HeldRecord | None]:
    found: dict[RepoId, HeldRecord | None] = {}
    size_bytes = 0
    query = f"SELECT repository FROM registers WHERE repository {AMONG}"
    stored = {key for (key,) in db.execute(query, among(repositories))}
    for repository in repositories:
        with suppress(JournalDamaged):  # the scrub repairs it
            row, text = read_row(db, repository) if repository in stored else (None, None)
            if not size_bytes or size_bytes + len(text or "") <= RECORDS_PAGE_BYTES_MAX:
                size_bytes += len(text or "")
                found[repository] = None if row is None else _held(row, text, members)
    return found


def _held(row: RegisterRow, accepted: str | None, members: VoterSet) -> HeldRecord:
    record = record_of(row, accepted)
    moved = departure(row)
    voters = read_voters(row.voters) if row.voters is not None else members
    committed = moved.committed if moved else record.committed
    return HeldRecord(
        RepoId(row.repository), voters, record.promised, record.accepted, committed, bool(row.aside)
    )


def _enrol(db: sqlite3.Connection, node: NodeId, incarnation: int, epoch: str) -> tuple[int, str]:
    """Stores the incarnation if it is the node's highest.
    Returns the highest incarnation and the first epoch to claim it."""
    query = "SELECT incarnation, life FROM enrolled WHERE node = ?"
    highest, claimed_by = db.execute(query, (node,)).fetchone() or (FIRST, "")
    if incarnation <= highest:
        return highest, claimed_by
    db.execute("INSERT OR REPLACE INTO enrolled VALUES (?, ?, ?)", (node, incarnation, epoch))
    _seal(db)
    return incarnation, epoch


def _write_member_record(db: sqlite3.Connection, record: MemberRecord) -> None:
    stored = read_member_record(db)
    founders = msgspec.json.encode(merge_founders(stored.founders, record.founders)).decode()
    row = (record.state.value, founders, record.reason, record.since_ms, record.tried)
    db.execute("UPDATE life SET state = ?, founders = ?, reason = ?, since_ms = ?, tried = ?", row)
    _seal(db)


def _clear(
    db: sqlite3.Connection, record: MemberRecord, incarnation: int, incarnations: Incarnations
) -> None:
    identity = db.execute("SELECT schema, node, cluster, journal FROM identity").fetchone()
    checksum = row_sum("identity", *identity, incarnation)
    db.execute("UPDATE identity SET incarnation = ?, sum = ?", (incarnation, checksum))
    for node, number in incarnations:
        _enrol(db, node, number, "")
    _write_member_record(db, record)


def _forget(db: sqlite3.Connection, repository: RepoId) -> None:
    for table in ("registers", *DATA_TABLES, *INDEX_TABLES):
        db.execute(f"DELETE FROM {table} WHERE repository = ?", (repository,))
    # The hash tree is rebuilt. It would keep the leaf, and miss changes that reuse the numbers.
    db.execute("DELETE FROM tree")
