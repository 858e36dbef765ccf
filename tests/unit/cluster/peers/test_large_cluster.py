"""In a large cluster, only active nodes send much traffic.
Crashes, rollbacks and revocations are still detected in time."""

import asyncio
from collections import Counter
from dataclasses import replace

import pytest
from msgspec import structs

from node.cluster.peers.heartbeats import IDLE_BEATS, IDLE_SLOWER, NEIGHBORS
from node.cluster.peers.ping_limiter import PingLimiter
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import HookCursors, Ping, Pong, Query
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY
from node.service.cluster.nodes import NodeUpdate
from node.service.write.command import Command
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.moves import Placed, node_ids
from tests.support.in_process.runtime import MAIN, A, oid, push_to, simulated
from tests.unit.service.delivery.hook_cluster import ADA, HookCluster

BEAT_S = 0.5
SUSPECT_S = 1.5
QUIET_S = IDLE_BEATS * BEAT_S + 2


def peers_of(cluster, node):
    return cluster[node].runtime.cluster.peers


def now():
    return asyncio.get_running_loop().time()


async def pings(cluster, seconds, each_second=lambda: None):
    """Returns the number of pings for each pair of sender and receiver."""
    cluster.network.log.clear()
    for _ in range(seconds):
        each_second()
        await cluster.settle(1)
    return Counter(
        (sender, to) for sender, to, message in cluster.network.log if isinstance(message, Ping)
    )


def most_sent(counts):
    return max(Counter(sender for sender, _ in counts.elements()).values())


@pytest.mark.long
@simulated
async def test_only_active_voters_ping_often_and_a_dead_voter_is_detected_in_time():
    async with Placed(9) as cluster:
        await cluster.rebalanced()
        await cluster.settle(QUIET_S)
        idle = await pings(cluster, 11)
        assert len(idle) == 9 * 8, "the rotation reaches every peer"
        assert most_sent(idle) <= 1.2 * 11 + 2

        assert (await cluster.push(cluster.first, 2, 1)).kind is OutcomeKind.COMMITTED
        voters = {cluster.first, cluster.second, cluster.leaver}
        fast = {pair for pair, count in (await pings(cluster, 4)).items() if count >= 6}
        assert {sender for sender, _ in fast} == voters
        assert {(cluster.first, cluster.second), (cluster.first, cluster.leaver)} <= fast

        await cluster.settle(QUIET_S)
        dead = cluster.leaver
        died_at = now()
        others = [node for node in cluster.nodes if node != dead]
        lost = cluster.lose(lambda sender, to, _: dead in (sender, to))
        forwarder = next(node for node in others if node not in voters)
        await cluster[forwarder].service.routing.silence(dead, 0)
        assert now() - died_at <= BEAT_S + SUSPECT_S + 0.01
        await cluster.wait_for(
            lambda: all(peers_of(cluster, node).suspected == {dead} for node in others),
            2 * SUSPECT_S,
        )
        assert lost["Ping"]
        assert (await cluster.push(cluster.first, 3, 2)).kind is OutcomeKind.COMMITTED

        await cluster.settle(2)
        for node in others:
            heartbeats = peers_of(cluster, node).heartbeats
            ages = [
                peer.last_seen_s
                for peer in heartbeats.states()
                if peer.node in heartbeats.neighbors
            ]
            assert max(ages) <= 2 * BEAT_S, "the next node replaces a dead neighbor at once"

        await cluster[dead].crash()
        cluster.heal()
        await cluster.settle(QUIET_S)
        polled = await pings(
            cluster, 5, lambda: [cluster[node].service.status.state() for node in others]
        )
        assert most_sent(polled) <= (NEIGHBORS / BEAT_S + 1) * 5 + 1, (
            "a dead node and /health speed up only the neighbors"
        )
        await cluster[dead].start()
        await cluster.wait_for(
            lambda: not any(peers_of(cluster, node).suspected for node in cluster.nodes), 2
        )


@pytest.mark.long
@simulated
async def test_an_overloaded_node_pings_less_often_and_then_recovers(monkeypatch):
    monkeypatch.setattr("node.cluster.peers.ping_limiter.BACKOFF_STEP", 1)
    async with Placed(7) as cluster:
        await cluster.rebalanced()
        heartbeats = peers_of(cluster, A).heartbeats
        clock = cluster[A].runtime.env.clock
        watched = set(cluster.nodes) - {A, *heartbeats.neighbors}

        async def watched_pings():
            counts = await pings(cluster, 8, lambda: [heartbeats.watch(node) for node in watched])
            return sum(counts[A, node] for node in watched)

        usual = await watched_pings()
        punctual = clock.now
        began_at = now()
        clock.now = lambda: punctual() + 0.1 * (now() - began_at)  # every timer seems to fire late
        await cluster.settle(5)
        assert await watched_pings() < usual / 3
        offset = clock.now() - punctual()
        clock.now = lambda: punctual() + offset
        await cluster.settle(12)
        assert await watched_pings() >= 0.9 * usual

        voter, *dead = sorted(watched)
        cluster.lose(lambda sender, to, _: sender == A and to in dead)
        for node in (*dead, voter):
            heartbeats.doubt(node)
        await cluster.settle(0.1)
        before = heartbeats.asked_at(voter)
        heartbeats.doubt(voter, urgent=True)
        await cluster.settle(0.1)
        assert heartbeats.asked_at(voter) > before, (
            "the ping to an overdue voter does not wait for those to dead peers"
        )


@simulated
async def test_concurrent_pings_are_limited_but_urgent_pings_are_sent_at_once():
    limiter = PingLimiter(BEAT_S)
    sent_at = {}
    began_at = now()

    async def ping(node, takes_s):
        async with limiter.slot(node):
            sent_at[node] = round(now() - began_at, 2)
            await asyncio.sleep(takes_s)

    takes_s = {
        "dead": SUSPECT_S,
        "quick": 0.2,
        "also dead": SUSPECT_S,
        "cancelled": 0,
        "last": 0,
        "urgent": 0,
    }
    tasks = {node: asyncio.create_task(ping(node, seconds)) for node, seconds in takes_s.items()}
    await asyncio.sleep(0.1)
    limiter.expedite("urgent")
    tasks["cancelled"].cancel()
    await asyncio.wait(tasks.values())
    assert sent_at == {"dead": 0, "quick": 0, "urgent": 0.1, "also dead": 0.2, "last": BEAT_S}


@pytest.mark.long
@simulated
async def test_a_node_verifies_a_reported_failure_and_a_neighbor_detects_a_rollback():
    async with Placed(7) as cluster:
        await cluster.rebalanced()
        await cluster.settle(QUIET_S)
        heartbeats, reporter, reported = peers_of(cluster, A).heartbeats, *cluster.nodes[4:6]
        report = structs.replace(
            peers_of(cluster, reporter).heartbeats.ping(A), lost=(reported, A, "node-99")
        )
        before = heartbeats.asked_at(reported)
        await cluster[A].runtime.serving.on_question(reporter, report)
        await cluster.settle(0.1)
        assert heartbeats.asked_at(reported) > before
        assert not heartbeats.suspected

        await cluster.settle(QUIET_S)
        cluster.network.rule = lambda sender, to, message: 0.1
        heartbeats.doubt(reported)
        await cluster.settle(0.1)
        levels = cluster[A].journal.levels
        before = heartbeats.asked_at(reported)
        original = levels.current
        levels.current = replace(levels.current, supported=levels.current.supported + 1)
        heartbeats.doubt(reported)
        await cluster.settle(BEAT_S + 0.2)
        assert heartbeats.asked_at(reported) > before, (
            "a change during a heartbeat does not wait for the rotation"
        )
        levels.current = original
        cluster.heal()

        voters = {cluster.first, cluster.second, cluster.leaver}
        victim = next(
            node
            for node in sorted(voters)
            if set(peers_of(cluster, node).heartbeats.neighbors) - voters
        )
        await cluster[victim].crash()
        old_disk = cluster[victim].copy_disk()
        await cluster[victim].start()
        await cluster.settle(QUIET_S)
        assert (await cluster.push(victim, 2, 1)).kind is OutcomeKind.COMMITTED
        await cluster.settle(2 * BEAT_S + 0.1)
        epoch = cluster[victim].journal.epochs.epoch
        assert {
            peers_of(cluster, node).epochs.of(victim)
            for node in peers_of(cluster, victim).heartbeats.neighbors
        } == {epoch}
        for node in voters:
            await cluster[node].crash()
        cluster[victim].journal, cluster[victim].store = old_disk
        await cluster[victim].start()
        assert "has seen more of it" in cluster[victim].runtime.membership.refusal


@simulated
async def test_a_relayed_confirmation_of_access_rights_keeps_its_age():
    """Relaying a confirmation must not extend the lifetime of a revoked token (B6)."""
    async with Placed(7) as cluster:
        await cluster.rebalanced()
        voters = cluster[A].service.access.voters.nodes
        source = voters[0]
        relay, last, *_ = [node for node in cluster.nodes if node not in voters]
        access = cluster[last].service.access
        chain = {frozenset((source, relay)), frozenset((relay, last))}
        cluster.network.rule = lambda sender, to, message: (
            LATENCY_S
            if {sender, to} <= set(voters)
            or (frozenset((sender, to)) in chain and isinstance(message, Ping | Pong))
            else None
        )
        await cluster.settle(4)
        assert access.age_s > 3
        began_at = now()
        await cluster[source].service.access.refresh()
        await cluster.settle(1)
        for asker, asked in ((relay, source), (last, relay)):
            peers_of(cluster, asker).doubt(asked)
            await cluster.settle(0.1)
        assert now() - began_at - 0.001 <= access.age_s <= now() - began_at + 0.1

        await cluster[source].service.nodes.update("operator", source, NodeUpdate(weight=1.001))
        await cluster[source].service.access.refresh()
        confirmed, _ = cluster[source].service.access.confirmation
        assert confirmed > (await cluster[last].replica(ACCESS_REPOSITORY)).applied
        await cluster.settle(IDLE_SLOWER * BEAT_S)
        assert access.age_s >= now() - began_at - 0.001, (
            "a node that lacks the confirmed version takes over nothing"
        )


@pytest.mark.slow
@simulated
async def test_non_voters_get_no_webhook_cursors_and_need_a_voter_to_keep_access_rights_fresh():
    async with HookCluster(nodes=node_ids(7), replicas=3) as cluster:
        await cluster.make("bob/web")
        await cluster.rebalanced()
        await cluster.hook("bob/*")
        await cluster.settle(5)
        name = RepositoryName("bob", "web")
        voters = cluster[A].runtime.cluster.catalog.wanted(name.key)
        cluster.network.log.clear()
        await push_to(cluster[voters[0]].service, name, [Command(MAIN, oid(0), oid(1))], by=ADA)
        await cluster.settle(5)
        assert [to for _, _, to in cluster.spans()].count(2) == 1
        assert {
            to for _, to, message in cluster.network.log if isinstance(message, HookCursors)
        } == set(voters)

        apart = set(cluster.nodes) - set(cluster[A].service.access.voters.nodes)
        cluster.network.log.clear()
        await cluster.settle(18)
        queries = [
            sender
            for sender, _, message in cluster.network.log
            if isinstance(message, Query) and sender in apart
        ]
        assert len(queries) <= 3, "non-voters take over the voters' confirmations"
        cluster.network.cut = {
            frozenset((node, other)) for node in apart for other in set(cluster.nodes) - apart
        }
        assert [cluster[node].service.access.known for node in apart] == [True, True]
        for _ in range(10):
            for node in apart:
                for other in apart:
                    peers_of(cluster, node).doubt(other)
            await cluster.settle(1)
        assert [cluster[node].service.access.known for node in apart] == [False, False]
