"""The journal remembers which repositories are not restored yet (P6)."""

from contextlib import asynccontextmanager

from node.protocol.levels import FINAL
from node.protocol.messages import Moved
from node.protocol.model.ids import Position, digest_of
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.journal import SqliteJournal
from tests.support.journal_sql import sql


@asynccontextmanager
async def opened(folder):
    journal = SqliteJournal.open(folder, node="node-1", cluster="test")
    try:
        await journal.levels.raise_to(FINAL)
        yield journal
    finally:
        await journal.close()


async def test_a_damaged_list_of_unrestored_repositories_forces_a_rejoin(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.epochs.set_unrestored({"a/one", "a/two"})
        await journal.epochs.clear_rejoining(2, (), 0)
        await journal.epochs.mark_restored("a/one")
    async with opened(tmp_path) as journal:
        assert journal.epochs.member_record.state == MemberState.MEMBER
        assert journal.epochs.unrestored == {"a/two"}
    sql(tmp_path, "UPDATE unrestored SET repository = 'a/twn'")
    async with opened(tmp_path) as journal:
        assert journal.epochs.member_record.state is MemberState.REJOINING


async def test_a_damaged_row_never_makes_a_repository_count_as_restored(tmp_path):
    async with opened(tmp_path) as journal:
        epochs = journal.epochs
        await epochs.set_unrestored({"a/1", "a/2"})
        await epochs.add_unrestored({"a/2", "a/3", "a/4", "a/5"})
        await epochs.mark_restored("a/1", "a/3", "a/unknown")
        assert len(epochs.unrestored) == 3
        assert epochs.unrestored_page("a/2", 1) == ["a/4"]
        assert [each in epochs.unrestored for each in ("a/1", "a/2", "a/3", "a/4")] == [
            False,
            True,
            False,
            True,
        ]
        sql(tmp_path, "UPDATE unrestored SET repository = 'a/6' WHERE repository = 'a/5'")
        assert "a/5" in epochs.unrestored
        assert "unrestored repositories" in journal.failed


async def test_a_damaged_acceptor_record_is_never_reported_as_absent(tmp_path):
    moved = Moved(Position(7, digest_of("7")), VoterSet(("node-2",), 1))
    async with opened(tmp_path) as journal:
        for repository in ("a/left", "a/damaged"):
            await journal.depart(repository, moved)
        sql(tmp_path, "UPDATE registers SET promised_round = 1 WHERE repository = 'a/damaged'")
        found = await journal.epochs.records_of(
            ["a/left", "a/damaged", "a/unknown"], VoterSet(("node-1",))
        )
    left = found.pop("a/left")
    assert Moved(left.committed, left.voters) == moved
    assert found == {"a/unknown": None}
