"""The journal stores a snapshot in a single write.
History skipped by the snapshot does not count as damage (K9, K10)."""

from collections.abc import AsyncIterator
from itertools import accumulate
from pathlib import Path

import pytest

from node.common.ports.errors import HistorySkipped
from node.common.ports.journal import Journal
from node.protocol.consensus.acceptor import SnapshotOp, WriteVerdict
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import TxnId
from node.protocol.model.register import Register
from node.storage.journal.journal import SqliteJournal
from tests.support.fakes.journal import MemoryJournal
from tests.support.values.journal import (
    ME,
    MEMBERS,
    REPO,
    accept,
    ballot,
    certificate,
    commit,
    create,
    pack,
    point,
    update,
)

CHANGES = [create()]
for number in range(2, 10):
    CHANGES.append(update(CHANGES[-1], f"t-{number}", point(new=number), packs=(pack(number)[0],)))
VALUES = list(accumulate(CHANGES, Register.applied, initial=Register(REPO, MEMBERS)))
ENTRIES = [HistoryEntry(change, certificate(change), 1) for change in CHANGES]


@pytest.fixture(params=["disk", "memory"])
async def journal(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Journal]:
    """Yields a journal at version 2, with version 3 in doubt."""
    made = (
        SqliteJournal.open(tmp_path, node=ME, cluster="test")
        if request.param == "disk"
        else MemoryJournal(ME)
    )
    for entry in ENTRIES[:2]:
        await made.write(commit(entry.change), at_ms=1, certificate=entry.certificate)
    await made.write(accept(ballot(4, 1), CHANGES[2]), at_ms=1)
    yield made
    await made.close()


async def skip_to(journal: Journal, version: int) -> WriteVerdict:
    change = CHANGES[version - 1]
    small = [pack(number)[1] for number in range(2, 10)]
    op = SnapshotOp(REPO, change, VALUES[version])
    return (await journal.write(op, at_ms=1, certificate=certificate(change), packs=small))[0]


async def test_a_search_for_retries_ignores_ids_that_only_share_a_prefix(journal: Journal) -> None:
    retry = update(CHANGES[1], "t-30.2", point(new=30))
    await journal.write(commit(retry), at_ms=1)
    found = [await journal.find(TxnId(txn), retries=True) for txn in ("t-2", "t-30", "t-3")]
    assert [each and each[1].change for each in found] == [CHANGES[1], retry, None]
    assert await journal.find(TxnId("t-30")) is None


async def test_a_snapshot_advances_the_committed_version_and_never_lowers_it(
    journal: Journal,
) -> None:
    before = await journal.load(REPO, MEMBERS)
    assert await skip_to(journal, 6) is WriteVerdict.DONE
    after = await journal.load(REPO, MEMBERS)
    assert after.register == VALUES[6]
    assert after.record == before.record.at(VALUES[6].position)
    assert [await journal.inline_pack(pack(number)[0]) is not None for number in (3, 6, 7)] == [
        True,
        True,
        False,
    ]
    assert await skip_to(journal, 5) is WriteVerdict.REPEATED
    assert (await journal.load(REPO, MEMBERS)).register == VALUES[6]


async def test_skipped_history_is_not_reported_as_damaged(journal: Journal) -> None:
    await skip_to(journal, 5)
    await skip_to(journal, 9)
    assert await journal.skipped(REPO) == range(3, 9)
    assert await journal.with_skipped("", 10) == [REPO]
    assert await journal.history(REPO, 0, 100) == tuple(ENTRIES[:2])
    assert await journal.history(REPO, 4, 100) == (ENTRIES[4],)
    for since in (2, 5, 7):
        with pytest.raises(HistorySkipped):
            await journal.history(REPO, since, 1)
    assert await journal.integrity.verify(REPO, 0) == ([], None)


async def test_skipped_history_is_backfilled_from_newest_to_oldest(journal: Journal) -> None:
    await skip_to(journal, 5)
    await skip_to(journal, 9)
    sequence = journal.sequence
    await journal.fill_history(REPO, ENTRIES[2:4])
    assert await journal.skipped(REPO) == range(3, 9), "nothing here proves them"
    for entries in (ENTRIES[4:8], ENTRIES[4:8], ENTRIES[2:4]):
        await journal.fill_history(REPO, entries)
    assert await journal.with_skipped("", 10) == []
    assert await journal.history(REPO, 0, 100) == tuple(ENTRIES)
    assert await journal.find(CHANGES[3].txns[0]) == (REPO, ENTRIES[3])
    assert journal.sequence == sequence
    assert [each.version for each in await journal.recent(1)] == [9]
    assert await journal.integrity.verify(REPO, 0) == ([], None)
