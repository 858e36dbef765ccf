"""The answer to a push is true whether it is a repeat or a deliberate identical push, on any node
(D1–D6)."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from node.cluster.repair.backfill import Backfill
from node.cluster.replica import advertisements
from node.common.ports.errors import Busy, PreReceiveFailed, ReadUnavailable
from node.protocol.consensus import recent_keys
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Abort, Commit, Prepare, PushQuery, Vote
from node.protocol.recovery import snapshot
from node.records.access.rules import ANONYMOUS, Credential
from node.records.catalog.repositories import Resolved
from node.service.read.reads import Consistency
from node.service.write import identical_pushes, push_copies
from node.service.write.command import Arrival, Command
from node.service.write.repeats import digest_of_client, key_of
from tests.support.in_process.names import Client, committed
from tests.support.in_process.outcomes import lose
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)
from tests.support.stalls import Stall
from tests.support.waiting import until

COMMITTED = OutcomeKind.COMMITTED
REJECTED = OutcomeKind.REJECTED
UNKNOWN = OutcomeKind.UNKNOWN
TOPIC = "refs/heads/topic"
ADA = Credential("ada")
BOB = Credential("bob")
CREATE = Command(TOPIC, oid(0), oid(7))
DELETE = Command(TOPIC, oid(7), oid(0))
ADVANCE = Command(MAIN, oid(1), oid(2))


class Cluster(InProcessCluster):
    """Holds a repository whose main branch is at object 1, at version 2."""

    async def __aenter__(self):
        await super().__aenter__()
        await self.create()
        await self.push(A, 1)
        return self

    async def send(self, node, *commands, by=ADA, atomic=False, before=None, **arrived):
        """Sends one POST. ``before`` runs in the place of the push's checks."""
        service = self[node].service
        client = digest_of_client(by)
        key = key_of(client, commands, ())
        arrival = Arrival(NAME, commands, client, key, from_git=True, actor=ANONYMOUS.name)
        arrival = replace(arrival, **arrived)

        async def push(search):
            if before:
                await before()
            return await push_to(
                service,
                arrival.name,
                commands,
                by=by,
                atomic=atomic,
                key=arrival.key,
                search=search,
            )

        return await service.writes.repeats.once(arrival, push)

    async def advertise(self, node, by=ADA):
        self[node].service.writes.repeats.advertised(await self.read(node), by)

    async def git_push(self, node, *commands, **options):
        await self.advertise(node, options.get("by", ADA))
        return await self.send(node, *commands, **options)

    async def push_and_undo_without(self, node):
        """Ada creates a branch and Bob deletes it, while the node is cut off."""
        await self.read(node)
        lose(self, lambda sender, to, _: node in (sender, to))
        committed(await self.git_push(A, CREATE))
        committed(await self.git_push(A, DELETE, by=BOB))
        assert (await self[node].replica()).register.position.version == 2

    async def version(self):
        return (await self.read(C)).position.version


def same(repeat, first):
    return repeat.kind is COMMITTED and (repeat.txn, repeat.position, repeat.rejections) == (
        first.txn,
        first.position,
        (),
    )


async def fail(error):
    raise error


@simulated
async def test_a_repeat_gets_the_first_answer_on_every_node():
    async with Cluster() as cluster:
        for commands in ([ADVANCE, CREATE], [DELETE]):
            first = await cluster.git_push(A, *commands, atomic=True)
            for node in (A, B, C):
                assert same(await cluster.send(node, *commands, atomic=True), first)
        assert await cluster.version() == 4


@pytest.mark.parametrize("from_git", [True, False])
@simulated
async def test_an_identical_push_whose_ref_has_moved_on_is_told_the_version_and_the_present_value(
    from_git,
):
    async with Cluster() as cluster:
        await cluster.git_push(A, ADVANCE)
        await cluster.push(C, 3, 2)
        for send in (cluster.send, cluster.git_push):
            outcome = await send(B, ADVANCE, from_git=from_git)
            assert outcome.kind is UNKNOWN
            assert f"committed as version 3, and {MAIN} is at {oid(3)[:10]} now" in outcome.reason
        assert await cluster.version() == 4


@simulated
async def test_a_partly_refused_push_is_repeated_with_its_reasons():
    commands = CREATE, Command(MAIN, oid(5), oid(6)), Command("refs/stash", oid(0), oid(7))
    async with Cluster() as cluster:
        first = await cluster.git_push(A, *commands)
        repeat = await cluster.send(B, *commands)
        assert repeat.txn == first.txn
        assert len(first.rejections) == 2
        assert dict(repeat.rejections) == dict(first.rejections)
        await cluster[A].crash()
        assert set(dict((await cluster.send(B, *commands)).rejections).values()) == {
            push_copies.REFUSED_BEFORE
        }


@simulated
async def test_a_push_that_is_only_stale_is_refused():
    async with Cluster() as cluster:
        await cluster.git_push(A, ADVANCE)
        assert (await cluster.send(B, Command(MAIN, oid(1), oid(3)))).kind is REJECTED
        assert (await cluster.send(B, ADVANCE, by=BOB)).kind is REJECTED
        assert cluster.network.sent[B, "PushQuery"]


@simulated
async def test_a_new_push_asks_no_peer_and_flushes_nothing(monkeypatch):
    async with Cluster() as cluster:
        monkeypatch.setattr(
            cluster[A].journal, "_read_history", lambda *_: pytest.fail("the history was flushed")
        )
        before = cluster.network.sent.copy()
        assert (await cluster.send(A, ADVANCE)).kind is COMMITTED
        assert {kind for _, kind in cluster.network.sent - before} == {"Prepare", "Vote", "Commit"}
        monkeypatch.undo()


@simulated
async def test_a_ref_that_was_moved_back_is_written_again_only_if_it_was_advertised_since():
    async with Cluster() as cluster:
        for version in (3, 5):
            await cluster.advertise(C)
            first = await cluster.send(A, CREATE)
            assert first.position.version == version
            await cluster.git_push(B, DELETE)
            await cluster.advertise(B, BOB)
            for node in (A, B, C):
                outcome = await cluster.send(node, CREATE)
                assert outcome.kind is UNKNOWN
                assert f"version {version}, and {TOPIC} does not exist now" in outcome.reason
            assert TOPIC not in (await cluster.read(C)).refs


@pytest.mark.parametrize("keys_max", [256, 1])
@simulated
async def test_a_node_that_has_missed_the_first_copy_does_not_write_the_repeat(
    monkeypatch, keys_max
):
    monkeypatch.setattr(recent_keys, "KEYS_MAX", keys_max)
    async with Cluster() as cluster:
        await cluster.push_and_undo_without(C)
        repeat = asyncio.create_task(cluster.send(C, CREATE))
        await asyncio.sleep(0.3)
        lose(cluster)
        assert f"version 3, and {TOPIC} does not exist now" in (await repeat).reason
        assert await cluster.version() == 4


@simulated
async def test_a_node_that_has_missed_many_pushes_still_writes_a_new_one(monkeypatch):
    monkeypatch.setattr(recent_keys, "KEYS_MAX", 1)
    async with Cluster() as cluster:
        await cluster.push_and_undo_without(C)
        lose(cluster)
        assert (await cluster.send(C, ADVANCE)).position.version == 5


@pytest.mark.parametrize("node", [A, B])
@simulated
async def test_a_copy_that_stalls_after_its_search_is_not_written_after_an_undo(node):
    async with Cluster() as cluster:
        stall = Stall()
        late = asyncio.create_task(cluster.git_push(node, CREATE, before=stall.hold))
        await stall.wait()
        committed(await cluster.send(A, CREATE))
        committed(await cluster.git_push(A, DELETE, by=BOB))
        await asyncio.sleep(1)
        await cluster.advertise(A)  # Ada begins another push.
        stall.resume.set()
        assert (await late).kind is UNKNOWN
        assert await cluster.version() == 4


@pytest.mark.parametrize("undone_by", [BOB, ADA], ids=["another credential", "the same"])
@simulated
async def test_a_node_that_has_skipped_the_first_copy_does_not_write_the_repeat(
    monkeypatch, undone_by
):
    monkeypatch.setattr(snapshot, "FAR", 0)
    monkeypatch.setattr(Backfill, "_fill_all", lambda _: asyncio.sleep(3600))
    async with Cluster() as cluster:
        await cluster.read(C)
        await cluster[C].crash()
        committed(await cluster.git_push(A, CREATE))
        committed(await cluster.push(A, 2, 1))
        committed(await cluster.push(A, 1, 2))
        await cluster[C].start()
        await asyncio.sleep(10)
        assert 3 in await cluster[C].journal.skipped(NAME.key)
        committed(await cluster.git_push(A, DELETE, by=undone_by))

        assert (await cluster.send(C, CREATE)).kind is UNKNOWN
        assert await cluster.version() == 6
        await cluster.advertise(A)
        assert (await cluster.send(C, ADVANCE)).kind is COMMITTED


@simulated
async def test_the_advertisement_for_another_push_does_not_admit_a_repeat():
    async with Cluster() as cluster:
        committed(await cluster.git_push(A, CREATE))
        committed(await cluster.git_push(A, DELETE))
        committed(await cluster.git_push(A, ADVANCE))
        for node in (A, B):
            assert (await cluster.send(node, CREATE)).kind is UNKNOWN
        assert await cluster.version() == 5


@simulated
async def test_a_repeat_is_not_written_if_the_read_for_its_search_has_failed(monkeypatch):
    async def fail_once(*_):
        monkeypatch.undo()
        raise ReadUnavailable("no majority has answered")

    async with Cluster() as cluster:
        await cluster.git_push(A, CREATE)
        await cluster.git_push(A, DELETE, by=BOB)
        await cluster.read(B)
        monkeypatch.setattr(cluster[B].service.reads, "read", fail_once)
        assert (await cluster.send(B, CREATE)).kind is UNKNOWN
        assert await cluster.version() == 4


@simulated
async def test_a_repeat_of_a_deliberate_push_is_not_written_however_late_it_arrives(monkeypatch):
    monkeypatch.setattr(identical_pushes, "SEARCHED_MAX", 0)
    async with Cluster() as cluster:
        for _ in range(2):
            committed(await cluster.git_push(A, CREATE))
            committed(await cluster.git_push(A, DELETE, by=BOB))
        assert (await cluster.send(B, CREATE)).kind is UNKNOWN
        assert await cluster.version() == 6


@pytest.mark.parametrize("case", ["not git", "long ago"])
@simulated
async def test_a_deliberate_identical_push_is_written_again(case, monkeypatch):
    async with Cluster() as cluster:
        await cluster.send(A, CREATE)
        await cluster.send(A, DELETE)
        if case == "long ago":
            monkeypatch.setattr(identical_pushes, "SEARCHED_MAX", 0)
            await cluster.advertise(C)
        assert (await cluster.send(A, CREATE, from_git=case != "not git")).position.version == 5


@pytest.mark.parametrize("case", ["dead", "restarted", "evicted"])
@simulated
async def test_a_moved_back_ref_is_left_alone_while_an_advertisement_may_be_forgotten(
    case, monkeypatch
):
    monkeypatch.setattr(advertisements, "CLIENTS_MAX", 1)
    async with Cluster() as cluster:
        await cluster.git_push(B, CREATE)
        await cluster.git_push(B, DELETE)
        await cluster.advertise(A)
        await (cluster.advertise(A, BOB) if case == "evicted" else cluster[A].crash())
        if case == "restarted":
            await cluster[A].start()
            await asyncio.sleep(3)
        assert (await cluster.send(B, CREATE)).kind is UNKNOWN
        assert await cluster.version() == 4
        await cluster.advertise(C)
        assert (await cluster.send(B, CREATE)).position.version == 5


@simulated
async def test_a_push_is_not_refused_if_its_first_copy_may_have_been_written_and_undone():
    async with Cluster() as cluster:
        await cluster.git_push(A, ADVANCE)
        await cluster.push(A, 1, 2)
        outcome = await cluster.git_push(
            B, ADVANCE, before=partial(fail, PreReceiveFailed("it was pushed before"))
        )
        assert outcome.kind is UNKNOWN
        assert "this copy wrote nothing (it was pushed before)" in outcome.reason


@pytest.mark.parametrize("node", [A, B])
@simulated
async def test_copies_that_run_at_the_same_time_make_one_change(node):
    async with Cluster() as cluster:
        cluster.network.rule = lambda *_: 0.01
        busy = cluster.push(A, 2, 1)  # both copies wait for this change, and then meet in one batch
        _, *answers = await asyncio.gather(
            busy, cluster.send(A, CREATE), cluster.send(node, CREATE)
        )
        assert answers[1].kind is COMMITTED
        history = await cluster[A].journal.history(NAME.key, 0, 10)
        assert (
            sum(request.key is not None for entry in history for request in entry.change.requests)
            == 1
        )


@pytest.mark.parametrize("lost", [Vote, Commit])
@simulated
async def test_a_repeat_learns_the_outcome_from_a_node_that_died_in_between(lost):
    async with Cluster() as cluster:
        await cluster.advertise(A)
        await asyncio.sleep(0.1)
        dropped = []
        lose(
            cluster,
            lambda _, __, message: isinstance(message, lost) and not dropped.append(message),
        )
        txn = cluster[A].next_txn
        first = asyncio.create_task(cluster.git_push(A, ADVANCE))
        await until(lambda: dropped, 1, 0.001)
        await cluster[A].crash()
        await first
        lose(cluster)
        repeat = await cluster.send(B, ADVANCE)
        assert repeat.kind == COMMITTED
        assert repeat.txn == txn
        assert await cluster.version() == 3


@pytest.mark.parametrize(
    "error", [Busy("too many pushes"), PreReceiveFailed("it was pushed before")]
)
@simulated
async def test_a_repeat_that_fails_a_check_waits_for_the_first_copy(error):
    async with Cluster() as cluster:
        first = asyncio.create_task(cluster.git_push(A, ADVANCE, before=partial(asyncio.sleep, 1)))
        await asyncio.sleep(0.1)
        assert same(await cluster.send(B, ADVANCE, before=partial(fail, error)), await first)
        with pytest.raises(type(error)):
            await cluster.send(B, CREATE, before=partial(fail, error))


@pytest.mark.parametrize("command", [ADVANCE, CREATE])
@pytest.mark.parametrize("stopped", [None, C])
@simulated
async def test_a_push_whose_repository_is_deleted_meanwhile_is_refused_and_not_unknown(
    command, stopped
):
    async with Cluster() as cluster:
        if stopped:
            await cluster[stopped].crash()
        refusal = await cluster.git_push(B, command, before=cluster.delete)
        assert refusal.kind is REJECTED


@simulated
async def test_a_repeat_is_not_refused_if_the_repository_was_deleted_after_the_first_copy():
    async with Cluster() as cluster:
        await cluster.advertise(A)
        await cluster.send(A, ADVANCE)
        await cluster.delete()
        assert (await cluster.send(B, ADVANCE)).kind is UNKNOWN


@simulated
async def test_a_push_to_a_deleted_repository_is_not_refused_if_outpost_or_home_may_have_a_copy():
    async with Cluster() as cluster:
        name = Resolved(NAME.owner, NAME.name, NAME.key, NAME, has_outposts=True)

        async def removed():
            await cluster.delete()
            raise Busy("the outpost is being removed")

        assert (await cluster.send(B, ADVANCE, name=name, before=removed)).kind is UNKNOWN


@simulated
async def test_a_repeat_finds_the_first_copy_in_history_whose_download_has_just_ended(monkeypatch):
    async with Cluster() as cluster:
        first = await cluster.git_push(A, ADVANCE)
        journal = cluster[B].journal

        async def end_download(repository):
            monkeypatch.undo()
            return range(0)

        monkeypatch.setattr(journal, "find_key", lambda *_: asyncio.sleep(0))
        monkeypatch.setattr(journal, "skipped", end_download)
        assert same(await cluster.send(B, ADVANCE), first)


@simulated
async def test_a_repeat_is_not_refused_while_the_first_copy_is_stuck():
    async with Cluster() as cluster:
        first = asyncio.create_task(cluster.git_push(A, ADVANCE, before=partial(asyncio.sleep, 60)))
        await asyncio.sleep(0.1)
        assert (
            await cluster.send(B, ADVANCE, before=partial(fail, Busy("too many pushes")))
        ).kind is UNKNOWN
        assert (await first).kind is COMMITTED


@simulated
async def test_a_node_without_a_majority_refuses_only_what_cannot_be_a_repeat():
    async with Cluster() as cluster:
        lose(cluster, lambda sender, to, _: B in (sender, to))
        await cluster.git_push(A, ADVANCE)
        await asyncio.sleep(10)
        repeat = await cluster.send(B, ADVANCE)
        assert repeat.kind == UNKNOWN
        assert repeat.sent is False
        assert "quorum not reachable" in repeat.reason
        assert (await cluster.send(B, ADVANCE, from_git=False)).kind is OutcomeKind.ABORTED


@simulated
async def test_a_silent_node_makes_only_a_transient_failure_unknown():
    async with Cluster() as cluster:
        await cluster[A].crash()
        await asyncio.sleep(10)
        assert (await cluster.send(B, DELETE)).kind is REJECTED
        assert (
            await cluster.send(B, ADVANCE, before=partial(fail, Busy("too many pushes")))
        ).kind is UNKNOWN
        assert not await cluster[B].service.writes.missing_quorum(NAME, confirmed=False)


@pytest.mark.parametrize("silent_s", [0, 10])
@simulated
async def test_a_missing_quorum_is_found_before_the_push_even_if_no_heartbeat_has_been_missed(
    silent_s,
):
    async with Cluster() as cluster:
        lose(cluster, lambda sender, to, _: B in (sender, to))
        await asyncio.sleep(silent_s)
        refusal = await cluster[B].service.writes.missing_quorum(NAME, confirmed=False)
        assert all(part in refusal for part in ("quorum not reachable", A, C))


@simulated
async def test_an_unknown_outcome_of_a_possible_repeat_warns_of_other_transactions():
    async with Cluster() as cluster:
        lose(cluster, lambda _, __, message: isinstance(message, Prepare | Abort))
        told = await cluster.send(A, ADVANCE, Command("refs/stash", oid(0), oid(7)))
        assert not told.rejections
        assert told.kind == UNKNOWN
        assert told.base
        assert "an earlier copy" in told.reason


@simulated
async def test_a_repeat_does_not_write_a_ref_that_the_first_copy_was_refused():
    async def first_copy():
        await cluster.git_push(A, CREATE, later)
        await cluster.push(A, 2, 1)

    later = Command(MAIN, oid(2), oid(3))
    async with Cluster() as cluster:
        repeat = await cluster.send(B, CREATE, later, before=first_copy)
        assert repeat.position.version == 3
        assert list(dict(repeat.rejections)) == [MAIN]
        assert await cluster.version() == 4


@simulated
async def test_a_ref_that_moved_since_the_first_copy_is_unknown_even_if_another_could_be_written():
    async def first_copy():
        await cluster.git_push(A, CREATE, later)
        await cluster.git_push(A, ADVANCE, Command(TOPIC, oid(7), oid(8)))

    later = Command(MAIN, oid(2), oid(3))
    async with Cluster() as cluster:
        repeat = await cluster.send(B, CREATE, later, before=first_copy)
        assert repeat.kind is UNKNOWN
        assert "this copy wrote nothing" in repeat.reason
        assert await cluster.version() == 4


@simulated
async def test_with_an_outpost_only_a_refusal_by_a_rule_is_certain():
    async with Cluster() as cluster:
        name = Resolved(NAME.owner, NAME.name, NAME.key, NAME, has_outposts=True)
        stale = await cluster.git_push(B, Command(MAIN, oid(5), oid(6)), name=name)
        assert stale.kind is UNKNOWN
        for error in (Busy("too many pushes"), PreReceiveFailed("the hook timed out")):
            outcome = await cluster.git_push(B, ADVANCE, name=name, before=partial(fail, error))
            assert outcome.kind is UNKNOWN
        invalid = await cluster.git_push(B, Command("refs/stash", oid(0), oid(7)), name=name)
        assert invalid.kind is REJECTED


@simulated
async def test_a_copy_is_pending_while_its_node_searches_history(monkeypatch):
    async with Cluster() as cluster:
        search_key = cluster[A].journal.search_key

        async def search_slowly(*arguments, flush):
            monkeypatch.undo()
            await asyncio.sleep(1)
            return await search_key(*arguments, flush=flush)

        monkeypatch.setattr(cluster[A].journal, "search_key", search_slowly)
        first = asyncio.create_task(cluster.git_push(A, ADVANCE))
        await asyncio.sleep(0.1)
        repeat = await cluster.send(B, ADVANCE, before=partial(fail, Busy("too many pushes")))
        assert same(repeat, await first)


@pytest.mark.parametrize("way", ["renamed", "created"])
@simulated
async def test_a_repeat_is_not_written_to_the_next_holder_of_the_name(way):
    async with Cluster() as cluster:
        client = Client(cluster)
        committed(await client.create("acme/web"))
        committed(await client.create("acme/other"))

        async def advertise(node, name):
            register = await cluster[node].service.reads.read(
                await client.resolve(name), Consistency.LINEARIZABLE
            )
            cluster[node].service.writes.repeats.advertised(register, ADA)

        await advertise(B, "acme/other")
        old = await client.resolve("acme/web")
        committed(await cluster.send(A, CREATE, name=old))
        committed(await client.rename("acme/web", "acme/site"))
        committed(
            await (
                client.rename("acme/other", "acme/web")
                if way == "renamed"
                else client.create("acme/web")
            )
        )
        await cluster.settle(1)
        new = await client.resolve("acme/web")
        assert new.key != old.key
        assert (await cluster.send(B, CREATE, name=new)).kind is UNKNOWN
        committed(await client.push("acme/web", 1))
        assert (await cluster.send(B, CREATE, name=new)).kind is UNKNOWN
        assert (
            TOPIC not in (await cluster[C].service.reads.read(new, Consistency.LINEARIZABLE)).refs
        )
        await advertise(C, "acme/web")
        assert (await cluster.send(B, CREATE, name=new)).kind is COMMITTED


@simulated
async def test_a_node_that_has_missed_the_move_back_does_not_take_a_new_push_for_a_repeat():
    async with Cluster() as cluster:
        await cluster.git_push(A, CREATE)
        await cluster.read(C)
        lose(cluster, lambda _, to, message: to == C and isinstance(message, Prepare | Commit))
        await cluster.git_push(A, DELETE)
        await cluster.advertise(A)
        assert (await cluster[C].replica()).register.position.version == 3
        lose(cluster)
        assert (await cluster.send(C, CREATE)).position.version == 5


@simulated
async def test_a_repeat_is_not_acknowledged_if_an_outpost_may_have_moved_its_ref_back():
    async with Cluster() as cluster:
        name = Resolved(NAME.owner, NAME.name, NAME.key, NAME, has_outposts=True)
        await cluster.git_push(A, CREATE)
        assert (await cluster.send(B, CREATE, name=name)).kind is UNKNOWN
        await cluster.git_push(A, DELETE)
        assert (await cluster.send(B, CREATE, name=name)).kind is UNKNOWN
        await cluster.advertise(A)
        assert (await cluster.send(B, CREATE, name=name)).position.version == 5


@simulated
async def test_refs_that_conflict_with_each_other_are_refused():
    async with Cluster() as cluster:
        below = Command(f"{TOPIC}/more", oid(0), oid(7))
        assert (await cluster.send(B, CREATE, below, atomic=True)).kind is REJECTED


@simulated
async def test_a_refusal_stays_certain_if_the_reports_of_live_voters_are_late():
    async with Cluster() as cluster:
        asked = []
        usual = cluster.network.rule

        def rule(sender, to, message):
            if isinstance(message, PushQuery) and to not in asked:
                asked.append(to)
                return 3.0
            return usual(sender, to, message)

        cluster.network.rule = rule
        assert (await cluster.send(A, Command(MAIN, oid(5), oid(6)))).kind is REJECTED
        assert set(asked) == {B, C}
