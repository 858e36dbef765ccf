"""``gitquorum audit`` for a range of time, and while the node writes."""

import asyncio
import json
import sqlite3
from contextlib import AsyncExitStack, closing
from datetime import UTC, datetime, timedelta
from itertools import count
from unittest.mock import Mock, patch

import pytest

from node.cli.command.audit.writers import Json
from node.cli.diagnose.audit import audit
from node.cli.diagnose.audit.history import AuditedHistory
from node.cli.diagnose.journals import reading
from node.common.period import Period
from node.records.access import parts
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.journal import inspection
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.tables import dated
from tests.support.audit import Recorded, keep, run
from tests.support.fakes.fakes import LoopClock, SeededEntropy
from tests.support.in_process.insides import alone
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, simulated
from tests.support.values.access import user
from tests.support.values.old_history import compress, small_blocks

ACCESS = ACCESS_REPOSITORY.key
DAYS = [0, 1, 2, 100, *range(4, 40)]
"""The day on which each user was added. The fourth was dated by a fast clock."""


def day(number):
    return datetime(2020, 1, 1, 12, tzinfo=UTC) + timedelta(number)


@simulated
async def live(recorded):
    founding_txns = (f"{day(-1):%Y%m%d}-{each:020}" for each in count())
    async with AsyncExitStack() as stack:
        stack.enter_context(patch.object(SeededEntropy, "txn_id", side_effect=founding_txns))
        founded_ms = int(day(-1).timestamp()) * 1000
        stack.enter_context(patch.object(LoopClock, "ahead_ms", founded_ms - LoopClock().wall_ms()))
        cluster = await stack.enter_async_context(InProcessCluster(access="tokens"))
        edits = cluster[A].service.edits
        env = edits._writer._env
        for number in DAYS:
            txns = [f"{day(number):%Y%m%d}-{each:020}" for each in range(9)]
            env.entropy.txn_id = Mock(side_effect=txns)
            env.clock.wall_ms = Mock(return_value=int(day(number).timestamp()) * 1000)
            await edits.edit(OPERATOR, {f"u{number}": user(f"u{number}")})
        await asyncio.sleep(1)
        recorded.entries += await cluster[A].journal.history(ACCESS, 0, 100)
        requests = (request for entry in recorded.entries for request in entry.change.requests)
        wanted = {update.new for request in requests for update in request.updates}
        recorded.blobs = await cluster[A].store.reader.read_blobs(ACCESS, wanted)
        recorded.config = cluster.config(A)


@pytest.fixture(scope="module")
def recorded():
    made = Recorded()
    with patch.object(parts, "INLINE_MAX", 2):
        live(made)
    assert any(b'"parts"' in blob for blob in made.blobs.values())
    return made


@pytest.fixture
def audited(recorded, tmp_path, capsys, monkeypatch):
    def result(since=None, until=None, quick=True):
        period = Period.of(since and day(since), until and day(until))
        run(recorded, tmp_path, Json(), period=period, quick=quick)
        return json.loads(capsys.readouterr().out)

    monkeypatch.setattr(inspection, "PAGE", 3)
    monkeypatch.setattr(dated, "PAGE", 2)
    asyncio.run(keep(recorded.entries, tmp_path))
    return result


def edit(disk, statement):
    with closing(sqlite3.connect(disk / ".journal/journal.sqlite")) as db, db:
        assert db.execute(statement).rowcount


def whats(result):
    return [each["what"] or each["problem"] for each in result["changes"]]


def test_only_the_period_is_read_but_all_rights_are_shown(audited, recorded):
    total = len(recorded.entries)
    whole = audited()
    part = audited(20, 22)
    assert whats(part) == ["u20", "u21"]
    assert part["verified"] == {
        "total": total,
        "unread": total - 7,
        "changes": 7,
        "failed": 0,
        "warnings": [],
    }
    assert whole["verified"]["changes"] == total
    assert part["accounts"] == whole["accounts"]
    assert part["tokens"] == [{**each, "made": None, "age_days": None} for each in whole["tokens"]]


def test_without_quick_a_period_only_selects_what_is_shown(audited, tmp_path):
    part = audited(20, 22, quick=False)
    assert whats(part) == ["u20", "u21"]
    assert part["tokens"] == audited()["tokens"]
    edit(tmp_path, "DELETE FROM history WHERE version = 10")
    assert audited(20, 22, quick=False)["verified"]["failed"]


def test_a_change_that_is_out_of_order_is_found(audited):
    assert whats(audited(38)) == ["u100", "u38", "u39"]


def test_a_change_that_a_wrong_clock_leaves_out_causes_a_warning(audited):
    result = audited(2, 6)
    assert whats(result) == ["u2", "u4", "u5"]
    assert "back from 2020-04-10 12:00 to 2020-01-05" in result["verified"]["warnings"][0]


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM history WHERE version BETWEEN 20 AND 30",
        "UPDATE history SET change = json_set(change, '$.requests[0].at_ms', 1) WHERE version > 20",
    ],
)
def test_the_changes_of_the_period_cannot_be_hidden(audited, tmp_path, statement):
    edit(tmp_path, "DELETE FROM history_txns")
    edit(tmp_path, statement)
    assert audited(20, 22)["verified"]["failed"]


def test_edited_refs_do_not_change_the_rights_that_are_shown(audited, tmp_path):
    edit(tmp_path, "DELETE FROM refs WHERE name LIKE '%/u7'")
    result = audited(20, 22)
    assert len(result["accounts"]) == len(DAYS)
    assert result["verified"]["unread"] == 0


async def test_the_node_may_start_write_and_compress_during_an_audit(
    recorded, tmp_path, monkeypatch
):
    monkeypatch.setattr(inspection, "PAGE", 3)
    small_blocks(monkeypatch)
    await keep(recorded.entries[:30], tmp_path)
    with reading(tmp_path) as reader:
        rows = AuditedHistory(reader).merged()
        versions = [next(rows).version]
        await keep(recorded.entries[30:], tmp_path)
        journal = SqliteJournal.open(tmp_path, node=A, cluster="test")
        try:
            versions += [next(rows).version for _ in range(4)]
            await journal.mark_synced(ACCESS, 100)
            await journal.flush()
            assert await compress(journal, ACCESS)
            (checkpoint,) = await alone(journal, "PRAGMA wal_checkpoint(PASSIVE)")
            assert checkpoint[1] == checkpoint[2], "the audit holds no transaction open"
            versions += [next(rows).version for _ in range(10)]
        finally:
            await journal.close()
        versions += [row.version for row in rows]
    assert versions == list(range(1, 31))


def test_the_audit_waits_for_new_records_until_one_wait_is_in_vain(monkeypatch):
    assert audit.patiently(Mock(side_effect=[{}, {"a": b"new"}]))({"a"}) == {"a": b"new"}
    monkeypatch.setattr(audit, "WRITE_OUT_S", 0)
    lost = Mock(return_value={})
    read = audit.patiently(lost)
    assert read({"a"}) == read({"b"}) == {}
    assert lost.call_count == 3
