"""The scrub must find each kind of journal damage on disk, and each repair must leave the journal
intact."""

import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from node.common.ports.errors import DamagedPart
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import Change
from node.protocol.model.register import Register
from node.storage.journal.integrity.repair import REPAIRED
from node.storage.journal.journal import SqliteJournal
from tests.support.in_process.insides import damage, look
from tests.support.values.journal import (
    ME,
    MEMBERS,
    REPO,
    certificate,
    commit,
    create,
    pack,
    point,
    update,
)

TWO_DIGESTS = SetAside(Cause.HISTORY, "version 2 has two digests")

REF, INLINE = pack(1)
FIRST = create(key="once")
SECOND = update(FIRST, "t-2", point(new=5))
THIRD = update(SECOND, "t-3", point(new=6, old=5), packs=(REF,))
CHANGES = (FIRST, SECOND, THIRD)
PART = DamagedPart


@pytest.fixture
async def journal(tmp_path: Path) -> AsyncIterator[SqliteJournal]:
    journal = SqliteJournal.open(tmp_path, node=ME, cluster="test", linger_s=30.0)
    for change in CHANGES:
        packs = (INLINE,) if change.packs else ()
        await journal.write(commit(change), at_ms=1, certificate=certificate(change), packs=packs)
    await journal.mark_synced(REPO, 2)
    await journal.flush()
    yield journal
    await journal.close()


async def test_set_aside_replicas_are_listed_by_cause(journal: SqliteJournal) -> None:
    assert await journal.integrity.aside() == []
    await journal.set_aside(REPO, SetAside(Cause.INTERNAL_ERROR, "a test"))
    assert await journal.integrity.aside() == [REPO]
    assert await journal.integrity.aside(Cause.INTERNAL_ERROR) == [REPO]
    assert await journal.integrity.aside(Cause.DAMAGED) == []


async def test_a_replica_is_not_readmitted_if_it_was_set_aside_again_for_another_reason(
    journal: SqliteJournal,
) -> None:
    assert await journal.integrity.clear_set_aside(REPO, None) is None
    await journal.set_aside(REPO, SetAside(Cause.DAMAGED, "a pack"))
    assert await journal.integrity.clear_set_aside(REPO, None) == SetAside(Cause.DAMAGED, "a pack")
    await journal.set_aside(REPO, TWO_DIGESTS)
    assert (
        await journal.integrity.clear_set_aside(REPO, SetAside(Cause.DAMAGED, "a pack"))
        == TWO_DIGESTS
    )
    assert (await journal.load(REPO, MEMBERS)).aside == TWO_DIGESTS
    assert await journal.integrity.clear_set_aside(REPO, TWO_DIGESTS) is None
    assert (await journal.load(REPO, MEMBERS)).aside is None


async def found(journal: SqliteJournal) -> list[tuple[DamagedPart, int]]:
    damages, more = await journal.integrity.verify(REPO, 0)
    assert more is None
    return [(damage.part, damage.version) for damage in damages]


def entry(change: Change) -> HistoryEntry:
    return HistoryEntry(change, certificate(change), 1)


def value() -> Register:
    register = Register(REPO, MEMBERS)
    for change in CHANGES:
        register = register.applied(change)
    return register


async def repair_second(journal: SqliteJournal) -> None:
    await journal.integrity.repair_history(entry(SECOND))


async def repair_third(journal: SqliteJournal) -> None:
    await journal.integrity.repair_history(entry(THIRD))


async def repair_value(journal: SqliteJournal) -> None:
    assert await journal.integrity.repair_value(value())


async def repair_index(journal: SqliteJournal) -> None:
    await journal.integrity.repair_index(REPO)


async def repair_pack(journal: SqliteJournal) -> None:
    assert REF in await journal.integrity.waited_for(REPO)
    await journal.integrity.repair_pack(INLINE)


Repair = Callable[[SqliteJournal], Awaitable[None]]
KINDS: list[tuple[str, DamagedPart, int, Repair]] = [
    (
        "UPDATE history SET change = replace(change, 'tester', 'taster') WHERE version = 2",
        PART.HISTORY,
        2,
        repair_second,
    ),
    ("UPDATE history SET digest = '0' WHERE version = 2", PART.HISTORY, 2, repair_second),
    ("UPDATE history SET version = 99 WHERE version = 2", PART.HISTORY, 2, repair_second),
    ("DELETE FROM history WHERE version = 3", PART.HISTORY, 3, repair_third),
    ("UPDATE history SET certificate = '{}' WHERE version = 3", PART.CERTIFICATE, 3, repair_third),
    ("UPDATE history SET certificate = NULL WHERE version = 3", PART.CERTIFICATE, 3, repair_third),
    ("UPDATE registers SET head = 'refs/heads/maim'", PART.VALUE, 0, repair_value),
    ("UPDATE registers SET voters = 'nobody'", PART.VALUE, 0, repair_value),
    ("UPDATE registers SET synced = 3", PART.VALUE, 0, repair_value),
    ("UPDATE refs SET oid = replace(oid, '6', '7')", PART.REFS, 0, repair_value),
    ("DELETE FROM refs", PART.REFS, 0, repair_value),
    ("DELETE FROM history_txns WHERE txn = 't-2'", PART.INDEX, 2, repair_index),
    ("UPDATE history_txns SET version = 3 WHERE txn = 't-2'", PART.INDEX, 2, repair_index),
    ("DELETE FROM history_keys", PART.INDEX, 1, repair_index),
    ("DELETE FROM pack_uses", PART.INDEX, 0, repair_index),
    ("UPDATE pack_uses SET version = 4", PART.INDEX, 0, repair_index),
    ("UPDATE inline_packs SET pack_index = x'00'", PART.PACK, 0, repair_pack),
]


async def test_an_intact_journal_has_no_findings(journal: SqliteJournal) -> None:
    assert await found(journal) == []
    assert await journal.integrity.verify_database(0.0) == ""
    assert await journal.integrity.keys("", 10) == [REPO]
    assert await journal.integrity.committed(REPO) == THIRD.position


@pytest.mark.parametrize(
    ("sql", "part", "version", "repair"), KINDS, ids=[sql[:50] for sql, *_ in KINDS]
)
async def test_each_kind_of_journal_damage_is_found_and_repaired(
    journal: SqliteJournal, sql: str, part: DamagedPart, version: int, repair: Repair
) -> None:
    before = await dumped(journal)
    await damage(journal, sql)
    assert (part, version) in await found(journal)
    await repair(journal)
    assert await found(journal) == []
    assert await journal.integrity.verify_database(0.0) == ""
    after = await dumped(journal)
    # A state repair resets the synced version, so the repository is checked again.
    if part is not PART.VALUE:
        assert after == before
    loaded = await journal.load(REPO, MEMBERS)
    assert loaded.register == value()
    assert await journal.history(REPO, 0, 10) == tuple(map(entry, CHANGES))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (None, REPAIRED),
        (SetAside(Cause.DAMAGED, "a pack"), SetAside(Cause.DAMAGED, "a pack")),
        (SetAside(Cause.INTERNAL_ERROR, "a bug"), SetAside(Cause.INTERNAL_ERROR, "a bug")),
        (TWO_DIGESTS, TWO_DIGESTS),
    ],
)
async def test_a_repair_preserves_the_reason_why_a_replica_was_set_aside(
    journal: SqliteJournal, before: SetAside | None, after: SetAside
) -> None:
    """If a repair reset the reason to "damaged", the scrub would readmit a divergent replica."""
    if before:
        await journal.set_aside(REPO, before)
    await damage(journal, "UPDATE registers SET head = 'refs/heads/maim'")
    await repair_value(journal)
    assert (await journal.load(REPO, MEMBERS)).aside == after


async def test_an_unreadable_reason_for_setting_a_replica_aside_counts_as_the_most_severe(
    journal: SqliteJournal,
) -> None:
    await damage(
        journal, "UPDATE registers SET aside = 'DAMAGEE', aside_detail = CAST(x'ff41' AS TEXT)"
    )
    await repair_value(journal)
    assert (await journal.load(REPO, MEMBERS)).aside == SetAside(Cause.HISTORY, r"\udcffA")
    assert await found(journal) == []


async def dumped(journal: SqliteJournal) -> Any:
    tables = (
        "registers",
        "refs",
        "history",
        "history_txns",
        "history_keys",
        "pack_uses",
        "inline_packs",
    )

    def dump(db: sqlite3.Connection) -> Any:
        columns = {
            "history": (
                "repository, version, digest, change, certificate, committed_at_ms, sum, "
                "certificate_sum"
            )
        }
        return {
            name: sorted(map(repr, db.execute(f"SELECT {columns.get(name, '*')} FROM {name}")))
            for name in tables
        }

    await journal.flush()
    return {
        name: rows if name != "registers" else [row.replace(" 3, ", " _, ") for row in rows]
        for name, rows in (await look(journal, dump)).items()
    }


async def test_a_damaged_acceptor_record_is_reported_but_never_repaired(
    journal: SqliteJournal,
) -> None:
    await damage(journal, "UPDATE registers SET promised_round = 7, head = 'x'")
    assert await found(journal) == [(PART.RECORD, 0)]
    with pytest.raises(Exception, match="acceptor record"):
        await journal.integrity.repair_value(value())


async def test_reindexing_drops_a_row_that_names_an_unknown_repository(
    journal: SqliteJournal,
) -> None:
    await damage(journal, "UPDATE refs SET repository = 'alkce/project'")
    assert "alkce/project" in await journal.integrity.verify_database(0.0)
    await journal.integrity.reindex()
    assert await journal.integrity.verify_database(0.0) == ""
    assert await found(journal) == [(PART.REFS, 0)]


async def test_a_state_repair_is_refused_if_history_has_grown_since_the_check(
    journal: SqliteJournal,
) -> None:
    old = Register(REPO, MEMBERS).applied(FIRST)
    assert not await journal.integrity.repair_value(old)


async def test_long_histories_are_checked_in_pieces(
    journal: SqliteJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    from node.storage.journal.integrity import verify as journal_verify

    monkeypatch.setattr(journal_verify, "HISTORY_STEP", 1)
    await damage(journal, "UPDATE history SET digest = '0' WHERE version = 3")
    since: int | None = 0
    seen = []
    while since is not None:
        page, since = await journal.integrity.verify(REPO, since)
        seen.append([(damage.part, damage.version) for damage in page])
    assert seen == [[], [], [(PART.HISTORY, 3)]]
