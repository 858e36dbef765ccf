"""Tests row checksums.
If any column of any row is modified externally, the next read detects the modification."""

import asyncio
import sqlite3
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.acceptor import WriteVerdict
from node.protocol.model.ids import RepoId, TxnId
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from node.storage.journal.tables.rows import RegisterRow, row_sum
from tests.support.in_process.insides import damage, within
from tests.support.values.journal import (
    ME,
    MEMBERS,
    REPO,
    accept,
    accept_none,
    ballot,
    certificate,
    commit,
    create,
    pack,
    point,
    promise,
    update,
)

OTHER = RepoId("bob/other")
REF, INLINE = pack(1)
FIRST = create(key="once")
SECOND = update(FIRST, "t-2", point(new=5), packs=(REF,))
THIRD = update(SECOND, "t-3", point(new=6, old=5))
PART = DamagedPart


def open_(data_dir: Path) -> SqliteJournal:
    return SqliteJournal.open(data_dir, node=ME, cluster="test", linger_s=30.0)


async def filled(data_dir: Path) -> SqliteJournal:
    """Builds a journal. One repository has history, refs, a small pack and an undecided change.
    A second has a promise."""
    journal = open_(data_dir)
    journal.keep_transaction(TransactionRecord(TxnId("t-2"), REPO, "update", ME, "tester", 1))
    for change, packs in ((FIRST, ()), (SECOND, (INLINE,))):
        await journal.write(commit(change), at_ms=1, certificate=certificate(change), packs=packs)
    await journal.write(accept(ballot(3, 1), THIRD), at_ms=1)
    await journal.write(promise(ballot(2), OTHER), at_ms=1)
    return journal


Ask = Callable[[SqliteJournal], Awaitable[Any]]


async def load(journal: SqliteJournal) -> Any:
    return await journal.load(REPO, MEMBERS)


async def vote(journal: SqliteJournal) -> Any:
    return await journal.write(accept_none(ballot(9, 1), SECOND.position), at_ms=1)


async def history(journal: SqliteJournal) -> Any:
    return await journal.history(REPO, 0, 10)


async def small(journal: SqliteJournal) -> Any:
    return await journal.inline_pack(REF)


async def uses(journal: SqliteJournal) -> Any:
    return await journal.packs_in_use()


async def mark(journal: SqliteJournal) -> Any:
    await journal.mark_synced(REPO, 2)
    await journal.flush()
    if journal.damages:
        raise journal.damages[0]


RECORD = RegisterRow._fields[: RegisterRow._fields.index("sequence")]
VALUE = RegisterRow._fields[len(RECORD) :]
ALTERATIONS = [
    *(("registers", column, PART.RECORD, (load, vote, mark)) for column in (*RECORD[1:], "sum")),
    *(("registers", column, PART.VALUE, (load, vote, mark)) for column in (*VALUE, "value_sum")),
    *(
        ("accepted", column, PART.RECORD, (load, vote))
        for column in ("repository", "accepted", "sum")
    ),
    *(("refs", column, PART.REFS, (load,)) for column in ("name", "oid", "peeled")),
    *(
        ("history", column, PART.HISTORY, (history,))
        for column in ("version", "digest", "change", "committed_at_ms", "sum")
    ),
    *(
        ("history", column, PART.CERTIFICATE, (history,))
        for column in ("certificate", "certificate_sum")
    ),
    *(("inline_packs", column, PART.PACK, (small,)) for column in ("pack", "pack_index", "sum")),
    *(
        ("pack_uses", column, PART.INDEX, (uses,))
        for column in ("sha256", "repository", "role", "version", "sum")
    ),
]


def alter(db: sqlite3.Connection, table: str, column: str) -> None:
    """Changes the column to another value of the same type, in every row."""
    (kind,) = db.execute(
        "SELECT type FROM pragma_table_info(?) WHERE name = ?", (table, column)
    ).fetchone()
    if kind == "INTEGER":
        done = db.execute(f"UPDATE {table} SET {column} = {column} + 64")
    elif kind == "BLOB":
        done = db.execute(
            f"UPDATE {table} SET {column} = CAST(substr({column}, 1, "
            f"length({column}) - 1) || 'z' AS BLOB)"
        )
    elif column == "role":
        done = db.execute("UPDATE pack_uses SET role = 'accepted'")
    else:
        done = db.execute(f"UPDATE {table} SET {column} = substr(COALESCE({column}, ''), 2) || '~'")
    assert done.rowcount


async def test_listing_acceptor_records_reports_damaged_ones_to_the_scrub(tmp_path: Path) -> None:
    journal = await filled(tmp_path)
    try:
        await within(journal, lambda db: alter(db, "registers", "promised_round"))
        with pytest.raises(JournalDamaged):
            await journal.epochs.records("", 10, MEMBERS)
        assert [(damage.repository, damage.part) for damage in journal.damages] == [
            (REPO, PART.RECORD)
        ]
    finally:
        await journal.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("table", "column", "part", "asks"), ALTERATIONS, ids=[f"{t}.{c}" for t, c, *_ in ALTERATIONS]
)
async def test_a_modified_column_is_detected_as_damage(
    tmp_path: Path, table: str, column: str, part: DamagedPart, asks: tuple[Ask, ...]
) -> None:
    journal = await filled(tmp_path)
    try:
        await within(journal, lambda db: alter(db, table, column))
        for ask in asks:
            with pytest.raises(JournalDamaged) as caught:
                await ask(journal)
            assert caught.value.part is part
            assert caught.value.repository == (
                REPO if part not in (PART.PACK, PART.INDEX) else None
            )
            assert [damage.part for damage in journal.damages] == [part], "remembered for the scrub"
            journal.repaired(journal.damages[0])
            assert not journal.damages
    finally:
        await journal.close()


@pytest.mark.parametrize(("table", "part"), [("accepted", PART.RECORD), ("refs", PART.REFS)])
async def test_a_deleted_row_is_detected(tmp_path: Path, table: str, part: DamagedPart) -> None:
    """If an accepted change's row is missing, the node must report a lost vote.
    It must not assume that it never voted."""
    journal = await filled(tmp_path)
    try:
        await damage(journal, f"DELETE FROM {table}")
        with pytest.raises(JournalDamaged) as caught:
            await load(journal)
        assert caught.value.part is part
    finally:
        await journal.close()


async def test_a_row_copied_from_another_repository_is_detected(tmp_path: Path) -> None:
    journal = await filled(tmp_path)
    names = ", ".join(column for column in (*RegisterRow._fields[1:], "sum", "value_sum"))
    try:
        await damage(
            journal,
            f"UPDATE registers SET ({names}) = (SELECT {names} FROM registers WHERE repository = "
            "?) WHERE repository = ?",
            OTHER,
            REPO,
        )
        with pytest.raises(JournalDamaged):
            await load(journal)
        assert await journal.write(promise(ballot(3), OTHER), at_ms=1), "its neighbour is well"
    finally:
        await journal.close()


async def test_a_damaged_row_fails_only_the_write_that_uses_it(tmp_path: Path) -> None:
    journal = await filled(tmp_path)
    try:
        await damage(journal, "UPDATE registers SET promised_round = 0 WHERE repository = ?", REPO)
        await journal.mark_synced(REPO, 2)
        results = await asyncio.gather(
            vote(journal), journal.write(promise(ballot(3), OTHER), at_ms=1), return_exceptions=True
        )
        assert isinstance(results[0], JournalDamaged)
        assert results[1][0] is WriteVerdict.DONE  # type: ignore[index]
        await journal.flush()
        assert not journal.failed
    finally:
        await journal.close()


async def test_invalid_utf8_text_marks_its_row_as_damaged(tmp_path: Path) -> None:
    journal = await filled(tmp_path)
    try:
        await damage(
            journal,
            "UPDATE registers SET head = CAST(x'72656673ff' AS TEXT) WHERE repository = ?",
            REPO,
        )
        with pytest.raises(JournalDamaged) as caught:
            await load(journal)
        assert caught.value.part is PART.VALUE
    finally:
        await journal.close()


async def test_a_wrong_digest_in_a_damaged_row_is_not_treated_as_a_divergence(
    tmp_path: Path,
) -> None:
    journal = await filled(tmp_path)
    try:
        await damage(journal, "UPDATE history SET digest = ? WHERE version = 1", "0" * 64)
        with pytest.raises(JournalDamaged) as caught:
            await journal.write(commit(FIRST), at_ms=1)
        assert caught.value.part == PART.HISTORY
        assert caught.value.version == 1
    finally:
        await journal.close()


async def test_a_damaged_transaction_record_counts_as_absent(tmp_path: Path) -> None:
    journal = await filled(tmp_path)
    await journal.close()
    journal = open_(tmp_path)
    try:
        assert await journal.transaction(TxnId("t-2"))
        await within(journal, lambda db: alter(db, "transactions", "record"))
        assert await journal.transaction(TxnId("t-2")) is None
    finally:
        await journal.close()


async def test_an_altered_identity_is_discarded(tmp_path: Path) -> None:
    """The node creates a new identity, and has to rejoin with it."""
    await (await filled(tmp_path)).close()
    db = sqlite3.connect(tmp_path / FOLDER_NAME / FILE_NAME)
    db.execute("UPDATE identity SET incarnation = 2")
    db.commit()
    db.close()
    journal = open_(tmp_path)
    assert journal.epochs.member_record.state is MemberState.REJOINING
    assert all(word in journal.epochs.member_record.reason for word in ("identity", "checksum"))
    await journal.close()


def test_different_rows_have_different_checksums() -> None:
    rows: list[tuple[Any, ...]] = [
        ("a", "bc"),
        ("ab", "c"),
        ("a", b"bc"),
        ("a", None, "bc"),
        (1, "1"),
        ("1", 1),
        ("a\udcff",),
    ]
    assert len({row_sum("t", *row) for row in rows} | {row_sum("u", *rows[0])}) == len(rows) + 1
    assert all(-(1 << 63) <= row_sum("t", number) < 1 << 63 for number in range(200)), (
        "SQLite's integers are signed"
    )
