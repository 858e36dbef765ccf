"""A cluster without lists builds them with any majority, and serves no client meanwhile (N9)."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from itertools import product
from unittest.mock import patch

import pytest

from api.app import create_app
from node.cluster.repair.anti_entropy import AntiEntropy
from node.cluster.repair.lag_detector import LagDetector
from node.common.ports.errors import ReadUnavailable
from node.migrations import lists
from node.migrations.lists import ListBuilder
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.levels import FINAL, INITIAL, WITHHELD
from node.protocol.messages import Commit, Prepare
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import NodeId
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.records.catalog.repositories import COMPLETE
from node.service.records.writer import RecordWriter
from node.service.write.request import WriteRequest, always
from tests.support.asgi import ask
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated
from tests.support.waiting import until

OLD = [RepositoryName("alice", f"old-{number}") for number in range(3)]
FIVE = tuple(NodeId(f"node-{number}") for number in range(1, 6))


@asynccontextmanager
async def earlier_release(cluster):
    """Founds the cluster, which builds no lists during the block, and then stops it."""
    with patch.object(ListBuilder, "_build", return_value=""):
        await start(cluster, *cluster.nodes)
        await cluster.settle(2)
        yield
        await cluster.settle(2)
        await crash(cluster, *cluster.nodes)


@asynccontextmanager
async def stopped_without_lists(nodes=(A, B, C), **settings):
    """Yields a stopped cluster that has the repositories ``OLD``."""
    cluster = InProcessCluster(nodes, **settings)
    try:
        async with earlier_release(cluster):
            for name in OLD:
                await create_unlisted(cluster, name)
        yield cluster
    finally:
        await cluster.__aexit__()


async def create_unlisted(cluster, name, node=A):
    return await cluster[node].service.writes.create_internal(name, "alice", always)


async def delete_unlisted(cluster, name, node):
    env = cluster[node].runtime.env
    request = Request(env.entropy.txn_id(), "alice", node, env.clock.wall_ms())
    deletion = WriteRequest(ChangeKind.DELETE, name, request, always)
    assert (await cluster[node].service.writes.submit(deletion)).kind is OutcomeKind.COMMITTED


async def start(cluster, *nodes):
    for node in nodes:
        await cluster[node].start()


async def crash(cluster, *nodes):
    await asyncio.gather(*(cluster[node].crash() for node in nodes if cluster[node].up))


def set_levels(cluster, levels):
    for box in cluster.boxes.values():
        box.journal.levels.current = levels


def levels_of(cluster):
    return {box.journal.levels.current for box in cluster.boxes.values()}


def running(cluster):
    return [box for box in cluster.boxes.values() if box.up]


async def serving(cluster, timeout_s=60):
    def serves(box):
        return box.service.status.state().write_ready and box.runtime.cluster.catalog.complete

    await until(lambda: all(map(serves, running(cluster))), timeout_s=timeout_s, every_s=0.05)


async def check_whole(cluster, names=OLD):
    await serving(cluster)
    for box in running(cluster):
        await box.runtime.cluster.catalog.refresh()
        listed = [name for name, _ in box.runtime.cluster.catalog.names("", 100)]
        assert listed == sorted(name.key for name in names)
    for name in names:
        assert (await cluster.read(await voter_of(cluster, name), name)).name == str(name)


async def voter_of(cluster, name):
    location = await running(cluster)[0].runtime.cluster.locator.find(name.key)
    return next(node for node in location.voters.nodes if cluster[node].up)


def problem_of(box):
    return box.service.status.state().problem


@pytest.mark.parametrize("dead", [A, B, C])
@simulated
async def test_a_majority_lists_every_repository_and_the_third_node_follows(dead):
    cluster = InProcessCluster()
    async with earlier_release(cluster):
        for name, absent in zip(OLD, cluster.nodes, strict=True):
            cluster.network.cut = {frozenset((absent, node)) for node in cluster.nodes}
            outcome = await create_unlisted(cluster, name, B if absent == A else A)
            assert outcome.kind is OutcomeKind.COMMITTED
    cluster.network.cut = set()

    await start(cluster, *(node for node in cluster.nodes if node != dead))
    await check_whole(cluster)
    await start(cluster, dead)
    await check_whole(cluster)
    await cluster.__aexit__()


@pytest.mark.parametrize("behind", [A, B])
@simulated
async def test_a_founder_that_is_behind_lists_no_deleted_repository_and_no_former_spelling(behind):
    kept, deleted, replaced = OLD
    respelled = RepositoryName(replaced.owner, replaced.name.upper())
    cluster = InProcessCluster()
    async with earlier_release(cluster):
        for name in OLD:
            await create_unlisted(cluster, name)
        await cluster.settle(2)
        await crash(cluster, behind)
        await delete_unlisted(cluster, deleted, C)
        await delete_unlisted(cluster, replaced, C)
        await create_unlisted(cluster, respelled, C)

    with patch.object(AntiEntropy, "on_pong"), patch.object(LagDetector, "on_pong"):
        await start(cluster, A, B)
        await check_whole(cluster, [kept, respelled])
    assert cluster[A].runtime.cluster.catalog.name_of(replaced.key) == str(respelled)
    await cluster.__aexit__()


@simulated
async def test_backups_and_changes_of_nodes_are_refused_until_the_lists_are_complete():
    cluster = InProcessCluster()
    async with earlier_release(cluster):
        await create_unlisted(cluster, NAME)
        runtime = cluster[A].runtime
        for refused in (
            partial(runtime.service.snapshots.copies, ""),
            partial(runtime.service.snapshots.known, 0),
            partial(runtime.admin.node_list.change, "alice", lambda nodes: nodes),
        ):
            with pytest.raises(ReadUnavailable, match="complete lists"):
                await refused()


@simulated
async def test_background_jobs_leave_an_unlisted_repository_whole_and_repair_it():
    cluster = InProcessCluster()
    async with earlier_release(cluster):
        await create_unlisted(cluster, NAME)
        await crash(cluster, C)
        assert (await cluster.push(A, 1)).kind is OutcomeKind.COMMITTED
        await start(cluster, C)
        await cluster.settle(600)
        for box in running(cluster):
            assert (await box.replica()).register.position.version == 2
    await start(cluster, B, C)
    await check_whole(cluster, [NAME])
    assert await cluster.main(C) == 1
    await cluster.__aexit__()


@simulated
async def test_a_cluster_that_has_lost_its_majority_is_converted_after_accepting_the_loss():
    async with stopped_without_lists() as cluster:
        for node in (A, C):
            cluster[node].wipe()
        await start(cluster, A, B, C)
        await cluster.settle(30)
        assert not any(box.service.status.state().ready for box in running(cluster))
        await cluster[A].runtime.membership.rejoin_from(frozenset({B}))
        await check_whole(cluster)


@simulated
async def test_a_minority_does_not_complete_the_lists_and_says_what_it_waits_for():
    async with stopped_without_lists() as cluster:
        await start(cluster, A)
        await cluster.settle(60)
        assert not cluster[A].service.status.state().ready
        assert "waits for a majority of the nodes" in problem_of(cluster[A])


@pytest.mark.parametrize(
    ("step", "written", "everyone"), list(product(range(4), (False, True), (False, True)))
)
@simulated
async def test_a_crash_before_or_after_any_write_only_delays_the_lists(step, written, everyone):
    """The four writes are two pages, and the records of two founders."""
    change = RecordWriter.change
    writers = []
    reached = asyncio.Event()

    async def interrupted(writer, *arguments):
        writers.append(writer)
        is_step = len(writers) == step + 1
        outcome = await change(writer, *arguments) if written or not is_step else None
        if is_step:
            reached.set()
            await asyncio.Future()
        return outcome

    async with stopped_without_lists() as cluster:
        with patch.object(RecordWriter, "change", interrupted), patch.object(lists, "PAGE", 2):
            await start(cluster, A, B, C)
            await asyncio.wait_for(reached.wait(), 60)
            (victim,) = (
                box.node for box in running(cluster) if box.runtime.admin.writer is writers[step]
            )
            await crash(cluster, *(cluster.nodes if everyone else [victim]))
        if everyone:
            await start(cluster, A, B, C)
        await check_whole(cluster)


@pytest.mark.parametrize(
    ("nodes", "replicas", "absent"), [((A, B, C), None, C), (FIVE, 3, A), (FIVE, 3, B)]
)
@pytest.mark.parametrize("created_again", [False, True])
@simulated
async def test_a_creation_that_only_the_absent_founder_accepted_does_no_harm(
    nodes, replicas, created_again, absent
):
    cluster = InProcessCluster(nodes, replicas=replicas)
    others = [node for node in nodes if node != absent]
    async with earlier_release(cluster):
        cluster.network.rule = lambda _, to, sent: None if isinstance(sent, Prepare) else LATENCY_S
        creation = asyncio.create_task(create_unlisted(cluster, NAME, absent))
        await asyncio.sleep(0.5)
        await crash(cluster, *nodes)
        creation.cancel()
        await asyncio.gather(creation, return_exceptions=True)
    cluster.network.rule = lambda *_: LATENCY_S
    in_doubt = [node for node in nodes if await cluster[node].journal.in_doubt()]
    assert in_doubt == [absent]

    await start(cluster, *others)
    await check_whole(cluster, [])
    if created_again:
        assert (await cluster.create(others[0])).kind is OutcomeKind.COMMITTED
    await start(cluster, absent)
    await cluster.settle(120)
    await check_whole(cluster, [NAME] if created_again else [])
    assert [problem_of(box) for box in running(cluster)] == [""] * len(nodes)
    assert not await cluster[absent].journal.in_doubt()

    if not created_again:
        # The first creation's outcome was unknown, so it may take effect now.
        outcome = await cluster.create(others[0])
        assert outcome.kind is OutcomeKind.COMMITTED or outcome.code is Reason.REPOSITORY_EXISTS
        await cluster.settle(60)
        await check_whole(cluster, [NAME])
    voter = await voter_of(cluster, NAME)
    assert (await cluster.push(voter, 1)).kind is OutcomeKind.COMMITTED
    assert await cluster.main(voter) == 1
    await cluster.__aexit__()


@simulated
async def test_a_creation_whose_decision_only_the_absent_founder_knows_is_listed():
    cluster = InProcessCluster()
    async with earlier_release(cluster):
        cluster.network.rule = lambda _, to, sent: None if isinstance(sent, Commit) else LATENCY_S
        assert (await create_unlisted(cluster, NAME)).kind is OutcomeKind.COMMITTED
        await crash(cluster, A, B, C)
    cluster.network.rule = lambda *_: LATENCY_S
    assert list(await cluster[B].journal.in_doubt()) == [NAME.key]
    await start(cluster, B, C)
    await check_whole(cluster, [NAME])
    await cluster.__aexit__()


@simulated
async def test_no_client_is_served_until_the_lists_are_complete():
    async def call(method, path, body=None, **headers):
        headers["host"] = "127.0.0.1:3001"
        return await ask(app, method, path, headers=headers, json_body=body)

    async with stopped_without_lists() as cluster:
        await start(cluster, A)
        box = cluster[A]
        app = create_app(box.service, cluster.config(A), list_gate=box.runtime.readiness.lists)
        for method, path, body in (
            ("GET", "/repos", None),
            ("GET", "/repos/alice/old-0", None),
            ("GET", "/api/v3/repos/alice/old-0", None),
            ("GET", "/snapshots", None),
            ("POST", "/repos", {"repo_id": "alice/new"}),
            ("POST", "/-/upgrade/finalize", {"level": FINAL.active}),
        ):
            answer = await call(method, path, body)
            assert answer.status == 503, path
            assert b"list of repositories" in answer.body, path
        assert (await call("GET", "/readyz")).status == 503
        assert "list of repositories" in (await call("GET", "/health")).json["problem"]
        assert (await call("GET", "/-/upgrade")).status == 200

        await start(cluster, B)
        await check_whole(cluster)
        assert (await call("GET", "/repos/alice/old-0")).status == 200


@pytest.mark.parametrize("wiped", [False, True])
@simulated
async def test_a_node_that_has_missed_the_lists_does_not_finalize_a_rolling_upgrade(wiped):
    async with stopped_without_lists() as cluster:
        await start(cluster, A, B)
        await check_whole(cluster)
        await crash(cluster, A, B)
        if wiped:
            cluster[C].wipe()
        set_levels(cluster, INITIAL)

        await start(cluster, C)
        await cluster.settle(30)
        await start(cluster, A, B)
        await check_whole(cluster)
        await cluster.settle(30)
        assert levels_of(cluster) == {INITIAL}


@simulated
async def test_a_new_journal_reports_no_level_until_a_peer_has_answered():
    async with InProcessCluster() as cluster:
        await crash(cluster, A, B, C)
        cluster[C].wipe()
        await start(cluster, C)
        heartbeats = cluster[C].runtime.cluster.peers.heartbeats
        assert heartbeats.ping(A).levels == WITHHELD
        await start(cluster, A, B)
        await serving(cluster)
        assert heartbeats.ping(A).levels == FINAL


@pytest.mark.parametrize("count", [1, 3, 9])
@simulated
async def test_a_new_cluster_writes_one_change_for_each_founder_of_a_majority(count):
    nodes = tuple(NodeId(f"node-{number}") for number in range(1, count + 1))
    async with InProcessCluster(nodes) as cluster:
        await serving(cluster)
        creation = 1
        assert cluster[A].runtime.cluster.catalog.version == creation + count // 2 + 1


@simulated
async def test_a_new_cluster_completes_its_lists_without_a_founder_that_has_stopped():
    cluster = InProcessCluster()
    async with earlier_release(cluster):
        pass
    await start(cluster, B, C)
    await serving(cluster, timeout_s=5)
    assert COMPLETE in cluster[B].runtime.cluster.catalog.lists.cluster
    await cluster.__aexit__()


@simulated
async def test_a_node_that_restarts_without_a_majority_keeps_serving_local_reads():
    async with InProcessCluster() as cluster:
        await crash(cluster, A, B, C)
        await start(cluster, A)
        await cluster.settle(1)
        assert cluster[A].service.status.state().ready


@simulated
async def test_the_lists_are_built_again_after_an_operator_has_accepted_their_loss():
    async with InProcessCluster((A, B)) as cluster:
        await crash(cluster, A, B)
        for node in (A, B):
            cluster[node].wipe()
        await start(cluster, A, B)
        await cluster.settle(5)
        await cluster[A].runtime.membership.rejoin_from(frozenset())
        await cluster.settle(5)
        await cluster[B].runtime.membership.rejoin_from(frozenset({A}))
        await check_whole(cluster, [])
        assert (await cluster.create()).kind is OutcomeKind.COMMITTED
