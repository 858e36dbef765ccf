"""A push waits for slow nodes and gives up on silent ones.
It says what it waits for, and takes no turn without its client."""

import asyncio

import pytest

from node.common.ports.errors import Busy
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Submitted
from node.protocol.messages import Commit, PushQuery, Query, Vote
from node.protocol.model.change import ChangeKind, RefUpdate, Request
from node.protocol.model.ids import RefName, TxnId
from node.records.access.rules import AccessRefused, Credential
from node.service.read.reads import Consistency
from node.service.write.client_wait import ClientLeft, ClientWait
from node.service.write.command import Command
from node.service.write.queued import QueuedWrite
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    OPERATOR,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    oid,
    push_to,
    simulated,
)
from tests.support.values.access import user
from tests.support.waiting import until


async def read_for_a_push(cluster, node):
    reads = cluster[node].service.reads
    async with reads.unless_silent(NAME, 0.3):
        return await reads.read(NAME, Consistency.LINEARIZABLE)


@simulated
async def test_the_read_before_a_push_waits_for_a_change_that_is_slow_to_arrive():
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            1.5 if to == B and not isinstance(message, Query) else 0.001
        )
        version = (await cluster.push(A, 1)).position.version
        began_at = cluster[B].clock.now()
        # The peers answer at once, but the download of the change takes time.
        cluster.network.rule = lambda sender, to, message: (
            0.001 if isinstance(message, Query) or sender != B else 0.8
        )
        assert (await read_for_a_push(cluster, B)).position.version == version
        assert cluster[B].clock.now() - began_at > 0.3


@simulated
async def test_the_read_before_a_push_waits_for_slow_answers_if_a_change_is_in_doubt():
    async with cluster_with_repository() as cluster:
        delays = {Commit: 0.7, Query: 0.5}
        cluster.network.rule = lambda sender, to, message: delays.get(type(message), 0.001)
        version = (await cluster.push(A, 1)).position.version
        assert (await cluster[B].replica()).in_doubt
        assert (await read_for_a_push(cluster, B)).position.version == version


@simulated
async def test_the_read_before_a_push_waits_for_distant_peers():
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: 0.4
        await cluster.settle(3)
        began_at = cluster[A].clock.now()
        await read_for_a_push(cluster, A)
        assert cluster[A].clock.now() - began_at > 0.3


@simulated
async def test_the_read_before_a_push_gives_up_on_silent_peers():
    async with cluster_with_repository() as cluster:
        await cluster.settle(1)
        cluster.network.rule = lambda sender, to, message: None
        began_at = cluster[A].clock.now()
        with pytest.raises(TimeoutError):
            await read_for_a_push(cluster, A)
        assert cluster[A].clock.now() - began_at == pytest.approx(0.3)


@simulated
async def test_a_write_waits_for_a_slot_until_the_majority_is_gone():
    async with cluster_with_repository(repository_writes_max=1) as cluster:
        limiter = cluster[A].service.writes.limiter
        async with limiter.turn(NAME.key):
            pushing = asyncio.create_task(cluster.push(A, 1))
            await asyncio.sleep(30)
        assert (await pushing).kind is OutcomeKind.COMMITTED
        async with limiter.turn(NAME.key):
            pushing = asyncio.create_task(cluster.push(A, 2, 0, ref=RefName("refs/heads/late")))
            await until(lambda: limiter.load.waiting, 1, 0.001)
            cluster.network.down |= {B, C}
            with pytest.raises(Busy, match=r"waited (5|10) s"):
                await pushing


def start_push(cluster, branch, **fields):
    wait = ClientWait()
    commands = [Command(f"refs/heads/{branch}", oid(0), oid(1))]
    return asyncio.create_task(
        push_to(cluster[A].service, NAME, commands, wait=wait, **fields)
    ), wait


async def branches(cluster):
    return {ref.removeprefix("refs/heads/") for ref in (await cluster.read(C)).refs}


def delay_votes(cluster, seconds):
    cluster.network.rule = lambda _, to, message: (
        seconds if isinstance(message, Vote) and message.repository == NAME.key else 0.001
    )


@simulated
async def test_a_push_whose_client_leaves_is_dropped_unless_it_has_been_proposed():
    async with cluster_with_repository(repository_writes_max=2) as cluster:
        delay_votes(cluster, 1.5)
        pushes = {}
        for branch in ("proposed", "queued", "without-slot", "patient"):
            pushes[branch] = start_push(cluster, branch)
            await asyncio.sleep(0.1)
        (proposed, _), (queued, _), (without_slot, _), (patient, _) = pushes.values()
        assert [wait.what for _, wait in pushes.values()] == [
            "the vote of node-2 or node-3",
            "an earlier change to this repository",
            *["other writes on this node"] * 2,
        ]
        for branch in ("without-slot", "queued", "proposed"):
            pushes[branch][1].leave()
        await asyncio.sleep(0.01)
        assert [type(each.exception()) for each in (queued, without_slot)] == [ClientLeft] * 2
        assert not cluster[A].service.writes.limiter.load.waiting
        assert (await proposed).kind is (await patient).kind is OutcomeKind.COMMITTED
        assert await branches(cluster) == {"proposed", "patient"}


@simulated
async def test_a_queued_push_is_withdrawn_if_its_right_is_revoked():
    async with InProcessCluster(access="tokens", prepare_timeout_s=10.0) as cluster:
        service = cluster[A].service
        await service.edits.edit(OPERATOR, {"bob": user("bob")})
        await service.names.create(NAME, by=OPERATOR, head=None, key=None)
        await service.edits.edit(OPERATOR, {NAME.key: {"grants": {"bob": "write"}}})
        delay_votes(cluster, 5)
        proposed, _ = start_push(cluster, "proposed", by=Credential.of("bob-all"))
        await asyncio.sleep(0.1)
        queued, wait = start_push(cluster, "queued", by=Credential.of("bob-all"))
        await asyncio.sleep(1.5)
        assert "earlier change" in wait.what
        await service.edits.edit(OPERATOR, {NAME.key: {"grants": {"bob": None}}})
        await asyncio.sleep(1.1)
        assert isinstance(queued.exception(), AccessRefused)
        assert (await proposed).kind is OutcomeKind.COMMITTED
        assert await branches(cluster) == {"proposed"}


@simulated
async def test_a_queued_push_is_not_proposed_while_its_rights_are_being_confirmed(monkeypatch):
    async with cluster_with_repository(prepare_timeout_s=10.0) as cluster:
        delay_votes(cluster, 4)
        proposed, _ = start_push(cluster, "proposed")
        await asyncio.sleep(0.1)
        queued, _ = start_push(cluster, "queued")
        await asyncio.sleep(0.5)
        access = cluster[A].service.access
        confirmed = asyncio.Event()
        require = access.require

        async def slowly(*arguments):
            await confirmed.wait()
            return await require(*arguments)

        monkeypatch.setattr(access, "require", slowly)
        await asyncio.sleep(20)
        assert await branches(cluster) == {"proposed"}
        confirmed.set()
        assert [(await each).kind for each in (proposed, queued)] == [OutcomeKind.COMMITTED] * 2


@simulated
async def test_a_quick_push_starts_no_task_to_check_its_rights_again(monkeypatch):
    started = []
    monkeypatch.setattr(QueuedWrite, "_start_rechecks", lambda self: started.append(self))
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        await asyncio.sleep(5)
        assert not started
        delay_votes(cluster, 1.5)
        await cluster.push(A, 2, 1)
        assert len(started) == 1


@simulated
async def test_a_voter_reports_a_push_as_pending_while_it_is_writing_it():
    """The coordinator may crash before it has any record of the push (C15, D4)."""
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        await cluster.settle(2)
        cluster[B].journal.write_s = 5.0
        replica = await cluster[B].replica()
        request = Request(TxnId("t"), "ada", A, 0, (RefUpdate(MAIN, oid(1), oid(2)),), key="push 1")
        await (await cluster[A].replica()).submit(
            Submitted(ChangeKind.UPDATE, request, cluster[A].clock.now() + 2)
        )
        assert not replica.in_doubt
        assert (await replica.report(PushQuery(NAME.key, "push 1", "client"))).pending


@simulated
async def test_a_lookup_does_not_count_an_abort_that_was_sent_before_it_arrived():
    async with cluster_with_repository() as cluster:
        version = (await cluster.push(A, 1)).position.version
        await cluster.settle(2)
        replica = await cluster[A].replica()
        outcomes = cluster[A].service.outcomes
        cluster[A].journal.write_s = 0.3
        replica.settle(version)
        earlier = replica.coordinator.last_ballot
        assert replica.voter.record.promised < earlier
        fate = await outcomes._settling.fate(replica, TxnId("t"), version, may_settle=True)
        assert fate.kind is OutcomeKind.ABORTED
        assert replica.voter.record.accepted_ballot > earlier
