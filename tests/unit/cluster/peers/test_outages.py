"""A client's request waits through a short outage, and is refused quickly during a long one."""

import asyncio
import itertools

import pytest

from node.cluster.peers.outages import Patience
from node.common.ports.errors import NoAnswer, NoMajority
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import (
    Claim,
    Delegate,
    Download,
    DownloadFile,
    Ping,
    Pong,
    Prepare,
    Stage,
    Vote,
)
from node.protocol.model.ids import TxnId, as_forwarded
from node.protocol.model.reasons import Reason
from node.records.access.rules import AccessRefused, Ruling
from node.service.read.reads import Consistency
from node.service.write.client_wait import ClientWait
from node.service.write.command import Command
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.accounts import account, with_web
from tests.support.in_process.moves import Placed, hand_over
from tests.support.in_process.names import committed
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    OPERATOR,
    A,
    B,
    C,
    cluster_with_repository,
    oid,
    push_to,
    simulated,
)
from tests.support.values.lfs import upload

WAIT_S = 15.0
"""The default of ``outage_wait_s``."""
NOTICED_S = 2.5
"""By this time, a node has noticed that its link is down."""
LARGE = bytes(300_000)
FORWARDED = as_forwarded(TxnId("20270102-abcdef012345"))


def now():
    return asyncio.get_running_loop().time()


def cut_off(cluster, node, seconds=None):
    """Takes the node's link down, for ever unless ``seconds`` is given."""
    pairs = {frozenset((node, other)) for other in cluster.nodes if other != node}
    cluster.network.cut |= pairs
    if seconds is not None:
        asyncio.get_running_loop().call_later(seconds, cluster.network.cut.difference_update, pairs)


def cut_off_at(cluster, node, kind, seconds):
    """Takes the link down when a message of this kind is first sent, which is still delivered.
    Returns a list that then holds that message."""
    deliver = cluster.network.rule
    fired = []

    def rule(sender, to, message):
        if isinstance(message, kind) and not fired:
            fired.append(message)
            cut_off(cluster, node, seconds)
        return deliver(sender, to, message)

    cluster.network.rule = rule
    return fired


async def as_client(request):
    with Patience():
        return await request


@pytest.mark.parametrize("after_s", [0.0, NOTICED_S])
@simulated
async def test_reads_and_writes_outlast_a_short_outage(after_s):
    async with cluster_with_repository(settle_s=1) as cluster:
        cut_off(cluster, A, 12)
        back_at = now() + 12
        await cluster.settle(after_s)
        register, outcome = await asyncio.gather(
            as_client(cluster.read(A)), as_client(cluster.push(A, 1))
        )
        assert register.exists
        assert outcome.kind is OutcomeKind.COMMITTED
        assert back_at < now() < back_at + 4


@pytest.mark.parametrize("kind", [Claim, Prepare, Vote, Stage, Download])
@simulated
async def test_a_push_commits_once_wherever_the_outage_meets_it(kind):
    async with cluster_with_repository(settle_s=1) as cluster:
        fired = cut_off_at(cluster, B, kind, 8)
        outcome = await as_client(cluster.push(B, 1, content=LARGE))
        assert fired
        assert outcome.kind is OutcomeKind.COMMITTED, outcome
        assert (await cluster.read(C)).position.version == 2


@simulated
async def test_an_upload_outlasts_an_outage_in_its_middle():
    def reset_downloads(sender, to, message):
        if isinstance(message, DownloadFile) and now() < back_at:
            fired.append(message)
            raise NoAnswer("the connection was reset")
        return LATENCY_S

    fired = []
    async with cluster_with_repository(settle_s=1) as cluster:
        back_at = now() + 8
        cluster.network.rule = reset_downloads
        outcome = await as_client(upload(cluster, A, LARGE))
        assert fired
        assert outcome.kind is OutcomeKind.COMMITTED, outcome


@simulated
async def test_no_push_fails_on_a_link_that_is_down_for_two_seconds_of_every_five():
    def like_tcp(sender, to, message):
        down_for_s = 2 - now() % 5 if C in (sender, to) else 0
        delays_s.append(down_for_s)
        return max(down_for_s, 0) + LATENCY_S

    delays_s = []
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = like_tcp
        for old, content in zip(range(16), itertools.cycle((b"small", LARGE))):
            committed(await as_client(cluster.push(C, old + 1, old, content=content + b"%d" % old)))
            await asyncio.sleep(0.7)
        assert max(delays_s) > 1.5


@simulated
async def test_a_long_outage_ends_the_wait_and_then_refusals_are_quick_and_certain():
    async with cluster_with_repository(settle_s=1) as cluster:
        cut_off(cluster, A)
        began_at = now()
        await cluster.settle(NOTICED_S)
        waited = await as_client(cluster.push(A, 1))
        assert waited.code is Reason.NO_QUORUM
        assert not waited.sent
        assert WAIT_S <= now() - began_at <= WAIT_S + NOTICED_S

        began_at = now()
        assert (await as_client(cluster.push(A, 1))).kind is OutcomeKind.ABORTED
        with pytest.raises(NoMajority):
            await as_client(cluster.read(A))
        assert now() - began_at < 0.1


@simulated
async def test_nothing_waits_outside_a_request_or_for_a_local_read():
    async with cluster_with_repository(settle_s=1) as cluster:
        cut_off(cluster, A)
        await cluster.settle(NOTICED_S)
        began_at = now()
        with pytest.raises(NoMajority):
            await cluster.read(A)
        await as_client(cluster.read(A, consistency=Consistency.LOCAL))
        assert now() - began_at < 0.1


@simulated
async def test_a_setting_of_zero_refuses_at_once():
    async with cluster_with_repository(settle_s=1, outage_wait_s=0) as cluster:
        cut_off(cluster, A)
        await cluster.settle(NOTICED_S)
        began_at = now()
        assert (await as_client(cluster.push(A, 1))).kind is OutcomeKind.ABORTED
        assert now() - began_at < 0.1


@simulated
async def test_a_write_that_the_voters_refuse_is_not_repeated():
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster[B].store.free = cluster[C].store.free = 0
        await cluster.settle(30)
        began_at = now()
        assert (await as_client(cluster.push(A, 1))).kind is OutcomeKind.ABORTED
        assert now() - began_at < 1


@simulated
async def test_at_most_half_of_the_connections_wait():
    async with cluster_with_repository(settle_s=1, connections_max=8) as cluster:
        cut_off(cluster, A, 8)
        await cluster.settle(NOTICED_S)
        reads = [as_client(cluster.read(A)) for _ in range(6)]
        results = await asyncio.gather(*reads, return_exceptions=True)
        assert [isinstance(each, NoMajority) for each in results] == [False] * 4 + [True] * 2


@simulated
async def test_a_waiting_request_says_for_whom_it_waits():
    async with cluster_with_repository(settle_s=1) as cluster:
        cut_off(cluster, A, 8)
        notices = []
        with Patience(notices.append):
            await cluster.read(A)
        assert notices == ["node-2 or node-3, without which there is no quorum"]


@simulated
async def test_a_request_outlasts_the_expiry_of_the_cached_rights():
    async with with_web(access="tokens", access_max_age_s=3) as (cluster, _):
        ada = await account(cluster, "ada")
        committed(await ada.create("ada/site"))
        cut_off(cluster, B, 12)
        await cluster.settle(5)
        assert not cluster[B].service.access.known
        committed(await as_client(ada.push("ada/site", 1)))


@simulated
async def test_a_token_that_is_revoked_during_the_wait_writes_nothing():
    async with with_web(access="tokens", access_max_age_s=5) as (cluster, _):
        ada = await account(cluster, "ada")
        committed(await ada.create("ada/site"))
        cut_off(cluster, B, 10)
        await cluster.settle(NOTICED_S)
        assert cluster[B].service.access.known
        push = asyncio.create_task(as_client(ada.push("ada/site", 1)))
        await cluster[A].service.edits.edit(OPERATOR, {"ada": {"tokens": {"t": None}}})
        with pytest.raises(AccessRefused) as refused:
            await push
        assert refused.value.decision.answer is Ruling.UNIDENTIFIED


@pytest.mark.parametrize("after_s", [0.0, 6.0])
@simulated
async def test_a_waiting_write_leaves_its_slot_to_other_repositories(after_s):
    async with cluster_with_repository(settle_s=1, writes_max=1) as cluster:
        cut_off(cluster, A, 12)
        await cluster.settle(after_s)
        push = asyncio.create_task(as_client(cluster.push(A, 1)))
        await cluster.settle(NOTICED_S)
        assert cluster[A].service.writes.limiter.load.running == 0
        committed(await push)


@simulated
async def test_refusals_also_become_quick_if_the_voters_answer_only_heartbeats():
    def only_heartbeats(sender, to, message):
        if sender == A and not isinstance(message, Ping | Pong):
            raise NoAnswer("the connection was reset")
        return LATENCY_S

    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = only_heartbeats
        waited_s = []
        for _ in range(3):
            began_at = now()
            with pytest.raises(NoMajority):
                await as_client(cluster.read(A))
            waited_s.append(round(now() - began_at))
        assert waited_s == [WAIT_S, 0, 0]

        cluster.network.rule = lambda *_: LATENCY_S
        await cluster.settle(10)
        await cluster.read(A)
        cut_off(cluster, A, 3)
        await as_client(cluster.read(A))


@pytest.mark.parametrize(
    ("outage_s", "ends"), [(12, OutcomeKind.COMMITTED), (None, OutcomeKind.ABORTED)]
)
@simulated
async def test_a_lookup_reports_no_abort_while_the_push_still_waits(outage_s, ends):
    async with cluster_with_repository(settle_s=1) as cluster:
        cut_off(cluster, B, outage_s)
        commands = [Command(MAIN, oid(0), oid(1))]
        push = asyncio.create_task(
            as_client(push_to(cluster[B].service, NAME, commands, txn=FORWARDED))
        )
        records = cluster[B].runtime.replication.records
        await cluster.settle(8)
        assert (await records.find(FORWARDED)).outcome is OutcomeKind.UNKNOWN
        assert (await push).kind is ends
        await cluster.settle(1)
        assert (await records.find(FORWARDED)).outcome is ends


async def replaced_voter(cluster):
    """Replaces a voter that still has a client. Returns that node, and the tip of ``MAIN``."""
    leaver = cluster.leaver
    cluster[leaver].runtime.cluster.locator.pins[NAME.key] += 1
    await hand_over(cluster)
    return leaver, await cluster.main(cluster.first)


@pytest.mark.parametrize(
    ("leaves", "ends"), [(False, OutcomeKind.COMMITTED), (True, OutcomeKind.UNKNOWN)]
)
@simulated
async def test_a_push_is_passed_on_again_after_an_outage_unless_it_was_withdrawn(leaves, ends):
    async with Placed() as cluster:
        leaver, tip = await replaced_voter(cluster)
        fired = cut_off_at(cluster, leaver, Delegate, 8)
        commands = [Command(MAIN, oid(tip), oid(tip + 1))]
        wait = ClientWait()
        push = asyncio.create_task(
            as_client(push_to(cluster[leaver].service, NAME, commands, wait=wait))
        )
        await cluster.settle(4)
        assert fired
        if leaves:
            wait.leave()
        assert (await push).kind is ends


@simulated
async def test_a_forwarded_push_at_a_replaced_voter_outlasts_an_outage_of_the_voters():
    def loses_requests(sender, to, message):
        return None if isinstance(message, Claim | Prepare) and now() < back_at else LATENCY_S

    async with Placed() as cluster:
        leaver, tip = await replaced_voter(cluster)
        back_at = now() + 4
        cluster.network.rule = loses_requests
        commands = [Command(MAIN, oid(tip), oid(tip + 1))]
        committed(await as_client(push_to(cluster[leaver].service, NAME, commands, txn=FORWARDED)))
        assert now() > back_at


@simulated
async def test_a_push_ends_if_no_node_can_move_its_pack():
    async with cluster_with_repository(settle_s=1, stage_stall_timeout_s=20) as cluster:
        cluster.network.rule = lambda *sent: None if isinstance(sent[2], Download) else LATENCY_S
        began_at = now()
        outcome = await as_client(cluster.push(A, 1, content=LARGE))
        assert outcome.kind is OutcomeKind.ABORTED
        assert now() - began_at < 60
