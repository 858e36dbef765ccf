"""Runs the same tests against the SQLite journal and the in-memory journal.
The tests also reopen the SQLite journal."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

from node.common.ports.errors import StorageError
from node.common.ports.journal import Loaded, TransactionRecord, UnverifiedRow
from node.protocol.consensus.acceptor import AcceptorRecord, Op, WriteVerdict
from node.protocol.consensus.outcome import OutcomeKind, VoterReport
from node.protocol.consensus.set_aside import Cause, SetAside, harder
from node.protocol.messages import InlinePack
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import NO_BALLOT, ORIGIN, Position, RefName, RepoId, TxnId
from node.protocol.model.lfs import LargeFile, LfsUpdate
from node.protocol.model.register import Register
from node.storage.journal.journal import SqliteJournal
from tests.support.fakes.journal import MemoryJournal
from tests.support.values.journal import (
    MAIN,
    ME,
    MEMBERS,
    OTHERS,
    REPO,
    accept,
    accept_none,
    ballot,
    certificate,
    commit,
    create,
    delete,
    pack,
    point,
    promise,
    request,
    update,
)

DONE = WriteVerdict.DONE
REPEATED = WriteVerdict.REPEATED
REFUSED = WriteVerdict.REFUSED
MOVED = WriteVerdict.MOVED
DIVERGENT = WriteVerdict.DIVERGENT
TRANSACTIONS_MAX = 5


class Bench:
    """A journal that can be restarted, with shorthands for the most common calls."""

    def __init__(self, open_: Callable[[], Awaitable[SqliteJournal | MemoryJournal]]) -> None:
        self._open = open_
        self.journal: SqliteJournal | MemoryJournal

    async def start(self) -> None:
        self.journal = await self._open()

    async def restart(self) -> None:
        await self.journal.close()
        await self.start()

    async def write(
        self,
        op: Op,
        certificate: Certificate | None = None,
        packs: tuple[InlinePack, ...] = (),
        at_ms: int = 7,
    ) -> WriteVerdict:
        verdict, record = await self.journal.write(
            op, at_ms=at_ms, certificate=certificate, packs=packs
        )
        assert record == (await self.load(op.repository)).record
        return verdict

    async def load(self, repository: RepoId = REPO) -> Loaded:
        return await self.journal.load(repository, MEMBERS)

    async def commit_all(self, *changes: Change) -> None:
        for change in changes:
            assert await self.write(commit(change)) is DONE


@pytest.fixture(params=["sqlite", "memory"])
async def bench(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Bench]:
    memory = MemoryJournal(ME, "test", transactions_max=TRANSACTIONS_MAX)

    async def open_() -> SqliteJournal | MemoryJournal:
        if request.param == "memory":
            return memory
        return await asyncio.to_thread(
            SqliteJournal.open,
            tmp_path,
            node=ME,
            cluster="test",
            transactions_max=TRANSACTIONS_MAX,
            linger_s=0.01,
        )

    bench = Bench(open_)
    await bench.start()
    yield bench
    await bench.journal.close()


async def test_an_unknown_repository_loads_as_empty_with_the_configured_members(
    bench: Bench,
) -> None:
    assert await bench.load() == Loaded(AcceptorRecord(), Register(REPO, MEMBERS))


async def test_the_journal_identity_survives_a_restart(bench: Bench) -> None:
    before = bench.journal.identity
    await bench.restart()
    assert bench.journal.identity == before
    assert before.node == ME
    assert before.cluster == "test"
    assert before.incarnation == 1
    assert before.journal


async def test_a_promise_survives_a_restart_and_lower_ballots_are_refused(bench: Bench) -> None:
    assert await bench.write(promise(ballot(2))) is DONE
    await bench.restart()
    assert (await bench.load()).record == AcceptorRecord(promised=ballot(2))
    assert await bench.write(promise(ballot(2))) is REPEATED
    assert await bench.write(promise(ballot(1))) is REFUSED
    assert (await bench.load()).record.promised == ballot(2)


async def test_an_accepted_change_survives_a_restart_intact(bench: Bench) -> None:
    change = create(key="once")
    assert await bench.write(accept(ballot(3, 1), change)) is DONE
    await bench.restart()
    record = (await bench.load()).record
    assert record.in_doubt == change
    assert record.promised == record.accepted_ballot == ballot(3, 1)
    assert await bench.write(accept(ballot(3, 1), change)) is REPEATED
    assert await bench.write(accept(ballot(3, 1), create("t-other"))) is DIVERGENT
    assert await bench.write(accept(ballot(2, 9), change)) is REFUSED
    assert (await bench.load()).record == record


async def test_an_accepted_abort_is_stored_and_leaves_no_change_in_doubt(bench: Bench) -> None:
    await bench.write(accept(ballot(1, 1), create()))
    assert await bench.journal.in_doubt() == [REPO]
    assert await bench.write(accept_none(ballot(1, 2), ORIGIN)) is DONE
    await bench.restart()
    record = (await bench.load()).record
    assert record.accepted_ballot == ballot(1, 2)
    assert record.in_doubt is None
    assert await bench.journal.in_doubt() == []


async def test_accepting_a_change_on_the_wrong_base_is_refused(bench: Bench) -> None:
    change = create()
    await bench.commit_all(change)
    assert await bench.write(accept(ballot(1, 1), create("t-late"))) is MOVED
    elsewhere = Position(1, create("t-elsewhere").position.digest)
    assert await bench.write(accept_none(ballot(1, 1), elsewhere)) is DIVERGENT
    assert (await bench.load()).record == AcceptorRecord(committed=change.position)


async def test_a_commit_stores_all_its_data_atomically(bench: Bench) -> None:
    first = create(key="once")
    second = update(first, "t-push", point(new=5))
    proof = certificate(second)
    await bench.write(accept(ballot(1, 1), first))
    await bench.commit_all(first)
    assert await bench.write(commit(second), certificate=proof, at_ms=99) is DONE
    await bench.restart()

    loaded = await bench.load()
    assert loaded.record.committed == second.position
    assert loaded.record.accepted_ballot == ballot(1, 1)
    assert loaded.register == Register(REPO, MEMBERS).applied(first).applied(second)
    assert loaded.register.voters == OTHERS
    assert bench.journal.sequence == 2
    entries = await bench.journal.history(REPO, 0, 10)
    assert [(e.change, e.certificate, e.committed_at_ms) for e in entries] == [
        (first, None, 7),
        (second, proof, 99),
    ]
    assert await bench.journal.history(REPO, 1, 10) == entries[1:]
    assert await bench.journal.history(REPO, 0, 1) == entries[:1]
    assert await bench.journal.find(TxnId("t-push")) == (REPO, entries[1])
    assert await bench.journal.find(TxnId("t-unknown")) is None
    assert await bench.journal.find_key(REPO, "once") == entries[0]
    assert await bench.journal.find_key(REPO, "never") is None
    assert await bench.journal.find_key(RepoId("bob/other"), "once") is None


async def test_sizes_and_removals_of_large_files_are_counted(bench: Bench) -> None:
    created = create()
    packed, inline = pack(1)
    pushed = update(created, "tx-2", point(MAIN, 0, 1), packs=(packed,))
    upload = replace(request("tx-3"), lfs=LfsUpdate(adds=(LargeFile(packed.sha256, 1000),)))
    uploaded = Change(REPO, pushed.position, ChangeKind.UPLOAD, (upload,))
    await bench.commit_all(created, pushed, uploaded)
    assert await bench.journal.sizes([REPO, "no/such"]) == {
        REPO: len(inline.pack + inline.index) + 1000,
        "no/such": 0,
    }
    assert not bench.journal.files_removed
    again = Change(REPO, uploaded.position, ChangeKind.UPLOAD, (replace(upload, txn="tx-4"),))
    await bench.commit_all(again, delete(again, "tx-5"))
    assert bench.journal.files_removed == {packed.sha256[:2]: 2}
    assert await bench.journal.sizes([REPO]) == {REPO: 0}


async def test_an_out_of_order_commit_is_classified_as_moved_repeated_or_divergent(
    bench: Bench,
) -> None:
    first = create()
    second = update(first, "t-2", point(new=5))
    third = update(second, "t-3", point(new=6, old=5))
    assert await bench.write(commit(second)) is MOVED
    await bench.commit_all(first, second)
    assert await bench.write(commit(second)) is REPEATED
    assert await bench.write(commit(update(first, "t-beside", point(new=9)))) is DIVERGENT
    await bench.commit_all(third)
    assert await bench.write(commit(first)) is REPEATED
    assert await bench.write(commit(update(first, "t-beside", point(new=9)))) is DIVERGENT, (
        "V3: also below the newest version"
    )
    assert bench.journal.sequence == 3


async def test_a_repeated_commit_adds_a_missing_certificate_but_never_replaces_one(
    bench: Bench,
) -> None:
    change = create()
    await bench.commit_all(change)
    assert await bench.write(commit(change), certificate=certificate(change)) is REPEATED
    assert (
        await bench.write(commit(change), certificate=certificate(change, ballot(9, 1))) is REPEATED
    )
    await bench.restart()
    (entry,) = await bench.journal.history(REPO, 0, 10)
    assert entry.certificate == certificate(change)


async def test_a_certificate_can_be_added_only_to_the_matching_change(bench: Bench) -> None:
    first = create()
    second = update(create(), "t-2", point())
    await bench.commit_all(first, second)
    await bench.journal.add_certificate(certificate(update(first, "t-beside", point(new=9))))
    await bench.journal.add_certificate(certificate(first))
    await bench.journal.add_certificate(certificate(create(repository=RepoId("bob/unknown"))))
    await bench.restart()
    assert [entry.certificate for entry in await bench.journal.history(REPO, 0, 10)] == [
        certificate(first),
        None,
    ]


async def test_a_commit_with_the_wrong_certificate_is_refused_and_writes_nothing(
    bench: Bench,
) -> None:
    change = create()
    with pytest.raises(StorageError, match="another change"):
        await bench.write(commit(change), certificate=certificate(create("t-other")))
    assert (await bench.load()).record.committed == ORIGIN
    assert bench.journal.sequence == 0


async def test_a_deleted_repository_keeps_its_voters_and_can_be_created_again(bench: Bench) -> None:
    first = create()
    second = update(first, "t-2", point())
    gone = delete(second, "t-3")
    await bench.commit_all(first, second, gone)
    deleted = (await bench.load()).register
    assert deleted.exists is False
    assert deleted.deleted_at_version == 3
    assert dict(deleted.refs) == {}
    assert deleted.voters == OTHERS
    assert await bench.journal.repositories("", 10) == []
    again = create("t-4", base=gone.position)
    await bench.commit_all(again)
    await bench.restart()
    register = (await bench.load()).register
    assert register == deleted.applied(again)
    assert await bench.journal.repositories("", 10) == [register]


async def test_an_acceptance_is_refused_if_a_higher_promise_arrives_between_check_and_write(
    bench: Bench,
) -> None:
    """The acceptance rereads the acceptor record, so it sees the promise even if both are written
    in one transaction."""
    seen = (await bench.load()).record
    assert seen.promised == NO_BALLOT
    claim = bench.journal.write(promise(ballot(5)), at_ms=1)
    late = bench.journal.write(accept(ballot(4, 1), create()), at_ms=1)
    (claimed, _), (refused, record) = await asyncio.gather(claim, late)
    assert claimed == DONE
    assert refused == REFUSED
    assert record == AcceptorRecord(promised=ballot(5))
    assert (await bench.load()).record == record


async def test_two_different_changes_at_one_ballot_count_as_a_divergence(bench: Bench) -> None:
    writes = [
        bench.journal.write(accept(ballot(1, 1), create(f"t-{n}")), at_ms=1) for n in range(2)
    ]
    verdicts = [verdict for verdict, _ in await asyncio.gather(*writes)]
    assert verdicts == [DONE, DIVERGENT]


async def test_the_first_alarm_survives_later_alarms_and_promises(bench: Bench) -> None:
    await bench.journal.set_aside(REPO, SetAside(Cause.HISTORY, "two digests at version 3"))
    await bench.journal.set_aside(REPO, SetAside(Cause.HISTORY, "a later one"))
    await bench.write(promise(ballot(1)))
    await bench.restart()
    assert (await bench.load()).aside == SetAside(Cause.HISTORY, "two digests at version 3")
    assert (await bench.load(RepoId("bob/other"))).aside is None


async def test_a_more_severe_alarm_replaces_a_less_severe_one() -> None:
    """If a damaged replica also diverges, the divergence must be recorded.
    Otherwise the scrub would readmit the replica."""
    kinds = tuple(
        SetAside(cause, "for a reason")
        for cause in (Cause.DAMAGED, Cause.INTERNAL_ERROR, Cause.HISTORY)
    )
    for first, second in product(kinds, repeat=2):
        kept = max(first, second, key=kinds.index)
        assert harder(first, second) == kept
        journal = MemoryJournal(ME)
        await journal.set_aside(REPO, first)
        await journal.set_aside(REPO, second)
        assert (await journal.load(REPO, MEMBERS)).aside == kept
    assert (
        harder(SetAside(Cause.DAMAGED, "a pack"), SetAside(Cause.DAMAGED, "a ref")).detail
        == "a pack"
    )


async def test_a_divergence_is_recorded_even_if_the_replica_is_already_damaged(
    bench: Bench,
) -> None:
    await bench.journal.set_aside(REPO, SetAside(Cause.DAMAGED, "a pack"))
    await bench.journal.set_aside(REPO, SetAside(Cause.HISTORY, "two digests at version 3"))
    await bench.restart()
    assert (await bench.load()).aside == SetAside(Cause.HISTORY, "two digests at version 3")


async def test_sync_marks_never_decrease_or_exceed_the_committed_version(bench: Bench) -> None:
    first = create()
    second = update(first, "t-2", point())
    await bench.commit_all(first, second)
    assert await bench.journal.unsynced() == [(REPO, 0)]
    await bench.journal.mark_synced(REPO, 1)
    await bench.journal.mark_synced(RepoId("bob/unknown"), 3)
    await bench.restart()
    assert await bench.journal.unsynced() == [(REPO, 1)]
    await bench.journal.mark_synced(REPO, 99)
    await bench.journal.mark_synced(REPO, 1)
    assert (await bench.load()).synced == 2
    await bench.restart()
    assert (await bench.load()).synced == 2
    assert await bench.journal.unsynced() == []
    await bench.journal.mark_synced(REPO, 1)
    await bench.restart()
    assert await bench.journal.unsynced() == []


async def test_repositories_are_listed_in_sorted_pages_without_refs(bench: Bench) -> None:
    names = [RepoId(f"alice/{letter}") for letter in "cab"]
    for name in names:
        first = create(f"t-{name[-1]}", repository=name)
        await bench.commit_all(first, update(first, f"t-{name[-1]}2", point()))
    await bench.write(promise(ballot(1), RepoId("alice/promised-only")))
    page = await bench.journal.repositories("", 2)
    assert [register.repository for register in page] == ["alice/a", "alice/b"]
    assert [dict(register.refs) for register in page] == [{}, {}]
    assert page[0] == replace((await bench.load(RepoId("alice/a"))).register, refs={})
    assert [register.repository for register in await bench.journal.repositories("alice/b", 2)] == [
        "alice/c"
    ]


async def test_peers_read_the_newest_position_of_each_repository(bench: Bench) -> None:
    first = {
        name: create(f"t-{name[-1]}", repository=RepoId(name)) for name in ("o/a", "o/b", "o/c")
    }
    await bench.commit_all(*first.values())
    later = update(first["o/a"], "t-later", point())
    await bench.commit_all(later)
    expected = [
        UnverifiedRow(c.repository, c.position, OTHERS, exists=True)
        for c in (first["o/b"], first["o/c"], later)
    ]
    assert await bench.journal.changed(0, 10) == (4, expected)
    assert await bench.journal.changed(0, 2) == (3, expected[:2])
    assert await bench.journal.changed(3, 2) == (4, expected[2:])
    assert await bench.journal.changed(4, 2) == (4, [])
    assert await bench.journal.changed(40, 2) == (4, []), (
        "a peer that remembers more than this journal has must see it"
    )


async def test_small_packs_are_kept_until_their_change_is_committed_and_synced(
    bench: Bench,
) -> None:
    first = create()
    ref, inline = pack(1)
    stranger = pack(2)[1]
    change = update(first, "t-2", point(), packs=(ref,))
    await bench.commit_all(first)
    await bench.write(accept(ballot(1, 1), change), packs=(inline, stranger))
    await bench.restart()
    assert await bench.journal.inline_pack(ref) == inline
    assert await bench.journal.inline_pack(pack(2)[0]) is None, (
        "a pack that the change does not name is not kept"
    )
    assert await bench.journal.packs_in_use() == {ref.sha256}
    await bench.commit_all(change)
    await bench.journal.mark_synced(REPO, 1)
    await bench.restart()
    assert await bench.journal.inline_pack(ref) == inline
    await bench.journal.mark_synced(REPO, 2)
    await bench.restart()
    assert await bench.journal.inline_pack(ref) is None
    assert await bench.journal.packs_in_use() == set(), (
        "the accepted record still names it, but the repository has it (O4)"
    )


async def test_small_packs_are_deleted_when_an_abort_replaces_their_change(bench: Bench) -> None:
    first = create()
    ref, inline = pack(1)
    change = update(first, "t-2", point(), packs=(ref,))
    await bench.commit_all(first)
    await bench.write(accept(ballot(1, 1), change), packs=(inline,))
    await bench.write(accept(ballot(2, 1), change))
    assert await bench.journal.inline_pack(ref) == inline, (
        "accepted again at a higher ballot, without the bytes"
    )
    await bench.write(accept_none(ballot(2, 2), first.position))
    assert await bench.journal.inline_pack(ref) is None
    assert await bench.journal.packs_in_use() == set()


async def test_a_pack_shared_by_two_repositories_is_kept_until_both_release_it(
    bench: Bench,
) -> None:
    ref, inline = pack(1)
    changes = []
    for name in ("o/a", "o/b"):
        first = create(f"t-{name[-1]}", repository=RepoId(name))
        changes.append(update(first, f"t-{name[-1]}2", point(), packs=(ref,)))
        await bench.commit_all(first)
        await bench.write(accept(ballot(1, 1), changes[-1]), packs=(inline,))
    await bench.write(accept_none(ballot(1, 2), changes[0].base, RepoId("o/a")))
    assert await bench.journal.inline_pack(ref) == inline
    await bench.commit_all(changes[1])
    await bench.journal.mark_synced(RepoId("o/b"), 2)
    await bench.restart()
    assert await bench.journal.inline_pack(ref) is None


async def test_the_journal_keeps_packs_that_arrive_with_a_commit(bench: Bench) -> None:
    """During catch-up, a node commits changes that it never accepted."""
    first = create()
    ref, inline = pack(1)
    change = update(first, "t-2", point(), packs=(ref,))
    await bench.commit_all(first)
    await bench.write(commit(change), packs=(inline,))
    assert await bench.journal.inline_pack(ref) == inline
    assert await bench.journal.packs_in_use() == {ref.sha256}
    await bench.journal.mark_synced(REPO, 2)
    await bench.restart()
    assert await bench.journal.inline_pack(ref) is None
    assert await bench.journal.packs_in_use() == set()


def record(number: int, outcome: OutcomeKind | None = OutcomeKind.COMMITTED) -> TransactionRecord:
    return TransactionRecord(
        TxnId(f"t-{number}"),
        REPO,
        "update",
        ME,
        "tester",
        submitted_at_ms=number,
        outcome=outcome,
        position=create().position,
        votes=(VoterReport(ME, "no", "disk full"),),
        rejections=((MAIN, "fetch first"), (RefName("refs/heads/x"), "stale")),
        phases_ms={"prepare": 1.5},
    )


async def test_the_latest_state_of_a_transaction_is_visible_immediately_and_after_a_restart(
    bench: Bench,
) -> None:
    bench.journal.keep_transaction(record(1, None))
    assert await bench.journal.transaction(TxnId("t-1")) == record(1, None)
    await bench.restart()
    assert await bench.journal.transaction(TxnId("t-1")) == record(1, None)
    bench.journal.keep_transaction(record(1))
    assert await bench.journal.transaction(TxnId("t-1")) == record(1)
    await bench.restart()
    assert await bench.journal.transaction(TxnId("t-1")) == record(1)
    assert await bench.journal.transaction(TxnId("t-2")) is None


async def test_the_oldest_settled_transactions_are_evicted_first(bench: Bench) -> None:
    outcomes = [
        None,
        OutcomeKind.COMMITTED,
        OutcomeKind.UNKNOWN,
        OutcomeKind.ABORTED,
        OutcomeKind.REJECTED,
    ]
    kept = [record(number, outcome) for number, outcome in enumerate(outcomes, 1)]
    for each in [*kept, record(6), record(7)]:
        bench.journal.keep_transaction(each)
        await bench.journal.flush()
    left = {n for n in range(1, 8) if await bench.journal.transaction(TxnId(f"t-{n}"))}
    assert left == {1, 3, 5, 6, 7}


async def test_a_write_that_cannot_be_stored_does_not_fail_other_writes_in_its_batch(
    bench: Bench,
) -> None:
    bad = commit(create())
    results = await asyncio.gather(
        bench.journal.write(promise(ballot(1), RepoId("o/a")), at_ms=1),
        bench.journal.write(bad, at_ms=1, certificate=certificate(create("t-other"))),
        bench.journal.write(promise(ballot(1), RepoId("o/b")), at_ms=1),
        return_exceptions=True,
    )
    assert isinstance(results[1], StorageError)
    await bench.restart()
    for name in ("o/a", "o/b"):
        assert (await bench.load(RepoId(name))).record.promised == ballot(1)
    assert (await bench.load()).record == AcceptorRecord()


async def test_a_history_page_ends_with_a_certificate_even_if_it_is_truncated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.storage.journal.reads.HISTORY_PAGE_BYTES", 10)
    first = create()
    second = update(first, "t-2", point(new=5))
    third = update(second, "t-3", point(old=5, new=6))
    journal = await asyncio.to_thread(
        SqliteJournal.open, tmp_path, node=ME, cluster="test", transactions_max=TRANSACTIONS_MAX
    )
    try:
        for change, proof in (
            (first, None),
            (second, certificate(second)),
            (third, certificate(third)),
        ):
            await journal.write(commit(change), certificate=proof, at_ms=7)
        assert [entry.change for entry in await journal.history(REPO, 0, 10)] == [first, second]
        assert [entry.change for entry in await journal.history(REPO, 2, 10)] == [third]
    finally:
        await journal.close()
