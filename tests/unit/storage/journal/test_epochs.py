"""Tests how the SQLite and in-memory journals store their epoch, membership and peer epochs
(R4)."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from node.protocol.consensus.acceptor import Accepted, RejoinOp
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import Enrolment
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch, MemberState
from node.storage.journal.codec import epoch_from_text, epoch_to_text
from node.storage.journal.journal import SqliteJournal
from tests.support.fakes.journal import MemoryJournal
from tests.support.values.journal import (
    ME,
    MEMBERS,
    REPO,
    accept,
    ballot,
    commit,
    create,
    pack,
    point,
    promise,
    update,
)

B = NodeId("node-2")
Open = Callable[[], Awaitable[SqliteJournal | MemoryJournal]]


@pytest.fixture(params=["sqlite", "memory"])
async def open_(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Open]:
    memory = MemoryJournal(ME, "test")
    opened: list[SqliteJournal | MemoryJournal] = []

    async def again() -> SqliteJournal | MemoryJournal:
        for journal in opened:
            await journal.close()
        if request.param == "memory":
            journal: SqliteJournal | MemoryJournal = memory
        else:
            journal = await asyncio.to_thread(SqliteJournal.open, tmp_path, node=ME, cluster="test")
        opened.append(journal)
        return journal

    yield again
    await opened[-1].close()


async def test_every_start_is_counted_and_has_a_unique_id(open_: Open) -> None:
    first = (await open_()).epochs.epoch
    second = (await open_()).epochs.epoch
    assert first.boot == 1
    assert second.boot == 2
    assert first.boot_id != second.boot_id
    assert first.journal == second.journal
    assert first.incarnation == 1
    assert first.writes == 0
    assert second.behind(first) == ""
    assert first.behind(second)


async def test_every_durable_write_of_a_record_is_counted_once(open_: Open) -> None:
    journal = await open_()
    for op in (
        promise(ballot(1)),
        promise(ballot(1)),
        accept(ballot(1, 1), create()),
        commit(create()),
    ):
        await journal.write(op, at_ms=1)
    # A repeated promise writes nothing.
    assert journal.epochs.epoch.writes == 3
    assert journal.epochs.epoch.writes_at_boot == 0
    journal = await open_()
    assert journal.epochs.epoch.writes == 3
    assert journal.epochs.epoch.writes_at_boot == 3


async def test_the_rejoin_flag_can_be_set_after_a_cancelled_attempt_to_clear_it(
    open_: Open,
) -> None:
    """A cancelled write may still clear the mark on disk.
    So the mark is always rewritten, even if it is set in memory."""
    journal = await open_()
    await journal.epochs.mark_rejoining("lost", 6)
    await journal.epochs.keep_attempt(2)
    clearing = asyncio.create_task(journal.epochs.clear_rejoining(2, (), 8))
    await asyncio.sleep(0)
    clearing.cancel()
    await asyncio.gather(clearing, return_exceptions=True)
    await journal.epochs.mark_rejoining("later", 9)
    journal = await open_()
    record = journal.epochs.member_record
    assert record.state == MemberState.REJOINING
    assert record.reason == "lost"
    assert record.since_ms == 6
    assert record.tried == 2


async def test_a_journal_remembers_the_founders_and_the_first_reason_for_a_rejoin(
    open_: Open,
) -> None:
    journal = await open_()
    assert journal.epochs.member_record.state is MemberState.NEW
    await journal.epochs.found(("a", "b"), 5)
    journal = await open_()
    assert journal.epochs.member_record.state == MemberState.MEMBER
    assert journal.epochs.member_record.founders == ("a", "b")
    await journal.epochs.mark_rejoining("lost", 6)
    await journal.epochs.mark_rejoining("later", 7)
    await journal.epochs.keep_attempt(3)
    await journal.epochs.keep_attempt(2)
    journal = await open_()
    record = journal.epochs.member_record
    assert record.state == MemberState.REJOINING
    assert record.reason == "lost"
    assert record.since_ms == 6
    assert record.tried == 3
    await asyncio.gather(
        journal.epochs.add_founders(("c",)), journal.epochs.clear_rejoining(3, ((B, 4),), 8)
    )
    journal = await open_()
    assert journal.epochs.member_record.state is MemberState.MEMBER
    assert journal.epochs.member_record.founders == ("a", "b", "c")
    assert journal.identity.incarnation == journal.epochs.epoch.incarnation == 3
    # The node has relearned the incarnations from its peers.
    assert journal.epochs.incarnations == ((B, 4),)


async def test_an_incarnation_is_granted_to_only_one_requester(open_: Open) -> None:
    journal = await open_()
    assert await journal.epochs.enrol(B, 0, "") == Enrolment(False, 1)
    assert await journal.epochs.enrol(B, 2, "one") == Enrolment(True, 2)
    assert await journal.epochs.enrol(B, 2, "other") == Enrolment(False, 2)
    journal = await open_()
    assert journal.epochs.incarnations == ((B, 2),)
    assert await journal.epochs.enrol(B, 2, "one") == Enrolment(True, 2)
    assert await journal.epochs.enrol(B, 4, "other") == Enrolment(True, 4)
    assert await journal.epochs.enrol(B, 3, "one") == Enrolment(False, 4)
    assert journal.epochs.incarnations == ((B, 4),)


async def test_granting_an_incarnation_increments_the_write_counter(open_: Open) -> None:
    journal = await open_()
    before = journal.epochs.epoch.writes
    await journal.epochs.enrol(B, 2, "one")
    assert journal.epochs.epoch.writes == before + 1
    for incarnation, epoch in ((2, "one"), (2, "other"), (1, "one")):
        await journal.epochs.enrol(B, incarnation, epoch)
    assert journal.epochs.epoch.writes == before + 1, "a repetition writes nothing"
    journal = await open_()
    assert journal.epochs.epoch.writes == before + 1


async def test_the_observed_epochs_of_peers_are_remembered(open_: Open) -> None:
    journal = await open_()
    epoch = JournalEpoch(1, "journal", 2, "boot id", 7)
    await journal.epochs.keep_seen({B: epoch})
    journal = await open_()
    assert journal.epochs.seen == {B: epoch}


def test_an_epoch_is_serialized_with_stable_field_names() -> None:
    epoch = JournalEpoch(1, "j", 2, "x", 7, writes_at_boot=5)
    text = '{"incarnation":1,"journal":"j","boot":2,"nonce":"x","writes":7,"began":5,"lost":false}'
    assert epoch_to_text(epoch) == text
    assert epoch_from_text(text) == epoch


async def test_acceptor_records_are_listed_in_order_of_repository_name(open_: Open) -> None:
    journal = await open_()
    other = type(REPO)("bob/a")
    third = type(REPO)("bob/b")
    await journal.write(promise(ballot(7), third), at_ms=1)
    for op in (accept(ballot(1, 1), create(repository=other)), commit(create())):
        await journal.write(op, at_ms=1)
    await journal.set_aside(other, SetAside(Cause.HISTORY, "an alarm"))
    first, more = await journal.epochs.records("", 2, MEMBERS)
    assert [record.set_aside for record in first] == [False, True]
    assert [record.repository for record in first] == [REPO, other]
    assert more
    last, more = await journal.epochs.records(other, 2, MEMBERS)
    assert [record.repository for record in last] == [third]
    assert more is False
    assert first[0].voters == create().voters
    assert first[0].committed.version == 1
    assert first[0].accepted is None
    assert first[1].accepted == Accepted(
        ballot(1, 1), create(repository=other).base, create(repository=other)
    )
    assert last[0].voters == MEMBERS
    assert last[0].promised == ballot(7)
    assert last[0].committed.version == 0


async def test_a_restored_record_is_stored_with_its_packs(open_: Open) -> None:
    journal = await open_()
    await journal.write(commit(create()), at_ms=1)
    reference, inline = pack(1)
    change = update(create(), "t1", point(), packs=(reference,))
    op = RejoinOp(REPO, ballot(9), Accepted(ballot(4, 1), change.base, change))
    _, record = await journal.write(op, at_ms=1, packs=(inline,))
    assert record.promised == ballot(9)
    assert record.in_doubt == change
    journal = await open_()
    assert (await journal.load(REPO, MEMBERS)).record == record
    assert await journal.inline_pack(reference) == inline
    assert await journal.in_doubt() == [REPO]
