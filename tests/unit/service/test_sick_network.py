"""When a node counts its network as faulty, and what that costs a healthy cluster."""

import asyncio
from contextlib import suppress
from itertools import pairwise

import pytest

from node.cluster.peers.outages import Patience
from node.common.ports.errors import NodeError, PeerRefused, ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import PROBE_BYTES_MAX, Delegate, LinkProbe, LinkReport, Prepare
from node.protocol.model.ids import NodeId
from node.service.health.degradation import Cause
from node.service.health.sick_network import REST_S, SickNetwork
from node.service.read.reads import Consistency
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.runtime import NAME, A, B, C, cluster_with_repository, simulated
from tests.support.metrics import Figures
from tests.support.waiting import until

IDLE_S = 15.0
NOTICED_S = 10.0
LARGE = bytes(600_000)
THREE = (A, B, C)
SIX = tuple(NodeId(f"node-{number}") for number in range(1, 7))


def block(cluster, pairs):
    cluster.network.blocked.update(pairs)


def drop_large_packets(cluster, pairs):
    cluster.network.bytes_max.update(dict.fromkeys(pairs, 8000))


def towards(cluster, node):
    return [(other, node) for other in cluster.nodes if other != node]


def away_from(cluster, node):
    return [(node, other) for other in cluster.nodes if other != node]


def around(cluster, node):
    return towards(cluster, node) + away_from(cluster, node)


def sick(cluster):
    return {node for node, box in cluster.boxes.items() if box.runtime.health.network.sick}


def unready(cluster):
    return {
        node
        for node, box in cluster.boxes.items()
        if not box.runtime.readiness.passes_probe("read")
    }


def probes(cluster, node):
    return cluster.network.sent[node, "LinkProbe"]


async def push(cluster, node):
    with suppress(NodeError):
        await cluster.push(node, 1, content=LARGE)


async def ever_sick(cluster, seconds=IDLE_S):
    """Returns the nodes that are sick at some time, while all nodes keep seeing trouble."""
    found = set()
    for _ in range(int(seconds * 2)):
        for box in cluster.boxes.values():
            box.runtime.health.network.suspect()
        await asyncio.sleep(0.5)
        found |= sick(cluster)
    return found


@pytest.mark.parametrize(
    ("nodes", "fault", "links", "through", "forwards"),
    [
        (THREE, block, towards, C, True),
        (THREE, block, away_from, C, False),
        (THREE, drop_large_packets, around, C, False),
        (THREE, drop_large_packets, away_from, C, False),
        (THREE, drop_large_packets, towards, A, False),
        pytest.param(SIX, block, away_from, C, False, marks=pytest.mark.slow),
        pytest.param(SIX, drop_large_packets, around, C, False, marks=pytest.mark.slow),
    ],
)
@simulated
async def test_a_node_that_cannot_move_data_fails_its_probe_until_it_can(
    nodes, fault, links, through, forwards
):
    async with cluster_with_repository(nodes=nodes, settle_s=IDLE_S) as cluster:
        fault(cluster, links(cluster, C))
        pushing = asyncio.create_task(push(cluster, through))
        await until(lambda: sick(cluster), NOTICED_S, 0.1)
        await asyncio.sleep(NOTICED_S)
        assert sick(cluster) == {C}
        assert unready(cluster) == {C}
        assert cluster[C].service.status.state().degraded is Cause.NETWORK
        assert Figures.of(cluster[C].runtime)("degraded", cause="network") == 1
        assert bool(cluster[C].service.routing.stand_ins(NAME.key)) is forwards

        cluster.network.blocked.clear()
        cluster.network.bytes_max.clear()
        await until(lambda: not unready(cluster), 15, 0.5)
        await pushing
        await asyncio.sleep(IDLE_S)
        cluster.network.sent.clear()
        await asyncio.sleep(IDLE_S)
        assert not any(probes(cluster, node) for node in nodes)


@simulated
async def test_a_push_that_waits_for_its_transfer_is_refused_once_the_node_is_sick():
    async with cluster_with_repository() as cluster:
        drop_large_packets(cluster, around(cluster, C))
        async with asyncio.timeout(NOTICED_S):
            outcome = await cluster.push(C, 1, content=LARGE)
        assert outcome.kind is OutcomeKind.ABORTED
        assert unready(cluster) == {C}


@simulated
async def test_a_push_whose_prepares_are_lost_is_not_resubmitted_once_the_node_is_sick():
    async with cluster_with_repository() as cluster:
        drop_large_packets(cluster, around(cluster, C))
        cluster.network.rule = lambda sender, to, message: (
            None if sender == C and isinstance(message, Prepare | Delegate) else LATENCY_S
        )
        async with asyncio.timeout(NOTICED_S):
            with Patience():
                outcome = await cluster.push(C, 1)
        assert outcome.kind is OutcomeKind.ABORTED
        assert unready(cluster) == {C}


@pytest.mark.parametrize("links", [towards, away_from])
@simulated
async def test_an_idle_cluster_notices_a_port_that_is_blocked_in_one_direction(links):
    async with cluster_with_repository(settle_s=IDLE_S) as cluster:
        block(cluster, links(cluster, C))
        await until(lambda: sick(cluster), 2 * NOTICED_S, 0.1)
        assert sick(cluster) == {C}


@simulated
async def test_a_node_is_sick_if_only_the_established_connections_to_it_work():
    async with cluster_with_repository(settle_s=IDLE_S) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if to == C and isinstance(message, LinkProbe) else LATENCY_S
        )
        assert await ever_sick(cluster, NOTICED_S) == {C}


@pytest.mark.parametrize(
    "pairs",
    [
        [(A, C), (C, A)],
        [(A, C), (C, A), (B, C), (C, B), (A, B), (B, A)],
    ],
    ids=["one pair", "all pairs"],
)
@simulated
async def test_no_node_is_sick_unless_another_is_better_off(pairs):
    async with cluster_with_repository() as cluster:
        drop_large_packets(cluster, pairs)
        assert await ever_sick(cluster) == set()
        assert cluster.network.lost
        assert unready(cluster) == set()


@simulated
async def test_a_sick_node_returns_when_its_peers_become_as_sick():
    async with cluster_with_repository() as cluster:
        drop_large_packets(cluster, around(cluster, C))
        assert await ever_sick(cluster, NOTICED_S) == {C}
        drop_large_packets(cluster, around(cluster, A))
        await asyncio.sleep(15)
        assert unready(cluster) == set()


@simulated
async def test_a_link_that_is_down_for_two_seconds_of_every_five_is_not_faulty():
    async with cluster_with_repository() as cluster:
        clock = cluster[A].clock
        cluster.network.rule = lambda sender, to, message: (
            None if C in (sender, to) and clock.now() % 5 < 2 else LATENCY_S
        )
        assert await ever_sick(cluster) == set()
        assert probes(cluster, C)


@simulated
async def test_a_congested_link_is_not_faulty():
    async with cluster_with_repository() as cluster:

        def congested(sender, to, message):
            is_large = isinstance(message, LinkProbe | LinkReport) and message.padding
            return (1.5 if is_large else 0.3) if C in (sender, to) else LATENCY_S

        cluster.network.rule = congested
        assert await ever_sick(cluster) == set()
        assert probes(cluster, C)


@simulated
async def test_a_peer_gets_no_further_probe_while_one_is_on_its_way():
    async with cluster_with_repository() as cluster:
        sent_at = []

        def congested(sender, to, message):
            if not (isinstance(message, LinkProbe) and message.padding):
                return LATENCY_S
            if (sender, to) == (C, A):
                sent_at.append(cluster[A].clock.now())
            return 3.0

        cluster.network.rule = congested
        await ever_sick(cluster)
        assert min(later - earlier for earlier, later in pairwise(sent_at)) >= 3.0


@simulated
async def test_peers_that_do_not_know_the_probe_make_no_node_sick(monkeypatch):
    answer = SickNetwork.answer

    async def refuse_one_node(self, sender, probe):
        if sender == C:
            raise PeerRefused("404")
        return await answer(self, sender, probe)

    monkeypatch.setattr(SickNetwork, "answer", refuse_one_node)
    async with cluster_with_repository() as cluster:
        assert await ever_sick(cluster) == set()
        assert probes(cluster, C)


@simulated
async def test_a_healthy_cluster_sends_no_probes_when_it_starts_works_or_idles():
    async with cluster_with_repository(settle_s=IDLE_S) as cluster:
        await cluster.push(A, 1, content=LARGE)
        await cluster[C].crash()
        await asyncio.sleep(IDLE_S)
        await cluster[C].start()
        await asyncio.sleep(IDLE_S)
        assert [probes(cluster, node) for node in cluster.nodes] == [0, 0, 0]


@simulated
async def test_constant_signs_of_trouble_cost_only_rare_probes():
    async with cluster_with_repository() as cluster:
        assert await ever_sick(cluster) == set()
        # Each check probes two peers, and calls back two.
        assert 0 < probes(cluster, A) <= 4 * IDLE_S / REST_S


def test_a_probe_cannot_ask_for_an_unbounded_answer():
    with pytest.raises(ValueError, match="a probe may ask for"):
        LinkProbe(answer_bytes=PROBE_BYTES_MAX + 1)


@simulated
async def test_a_sick_node_refuses_at_once_a_read_for_which_it_must_catch_up():
    async with cluster_with_repository() as cluster:
        drop_large_packets(cluster, around(cluster, C))
        assert await ever_sick(cluster) == {C}
        await cluster[C].service.reads.read(NAME, Consistency.LINEARIZABLE)

        await push(cluster, A)
        began_at = cluster[C].clock.now()
        with pytest.raises(ReadUnavailable, match="network is faulty"):
            await cluster[C].service.reads.read(NAME, Consistency.LINEARIZABLE)
        assert cluster[C].clock.now() - began_at < 1
