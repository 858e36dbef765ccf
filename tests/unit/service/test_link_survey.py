"""What a node measures on its links for doctor."""

import asyncio

import pytest

from node.common.answers.links import LOOKUP_S_MAX, SURVEY_S_MAX
from node.protocol.messages import LinkProbe
from node.protocol.model.ids import NodeId
from node.service.cluster import link_survey
from node.service.cluster.link_survey import LinkSurvey
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated


async def links_of(survey):
    return {link["node_id"]: link for link in await survey.links()}


@simulated
async def test_large_packets_are_tested_in_each_direction():
    async with InProcessCluster() as cluster:
        cluster.network.bytes_max[C, A] = 8000
        links = await links_of(cluster[A].service.links)
        assert (links[B]["large_out"], links[B]["large_in"]) == ("ok", "ok")
        assert (links[C]["large_out"], links[C]["large_in"]) == ("ok", "failed")


@simulated
async def test_a_blocked_peer_sends_heartbeats_and_a_dead_one_does_not():
    async with InProcessCluster() as cluster:
        cluster.network.blocked.add((A, B))
        await cluster[C].crash()
        links = await links_of(cluster[A].service.links)
        assert (links[B]["small"], links[B]["sends_heartbeats"]) == ("failed", True)
        assert (links[C]["small"], links[C]["sends_heartbeats"]) == ("failed", False)


@simulated
async def test_a_survey_ends_in_time_and_leaves_out_what_it_has_not_measured(monkeypatch):
    class DeadResolver:
        async def look_up(self, host):
            await asyncio.Event().wait()

    monkeypatch.setattr(link_survey, "PEERS_AT_ONCE", 1)
    last = NodeId("node-4")
    async with InProcessCluster((A, B, C, last)) as cluster:
        runtime = cluster[A].runtime
        survey = LinkSurvey(runtime.cluster.peers, runtime.adapters.direct, DeadResolver())
        async with asyncio.timeout(SURVEY_S_MAX + 0.1):
            links = await links_of(survey)
        assert links[B]["lookup_s"] == LOOKUP_S_MAX
        assert "small" not in links[last]


@simulated
async def test_the_rate_is_measured_in_each_direction():
    def two_mbit_outwards(sender, to, message):
        size_bytes = len(message.padding) * 4 / 3 if isinstance(message, LinkProbe) else 0
        return LATENCY_S + size_bytes * 8 / 2e6

    async with InProcessCluster() as cluster:
        cluster.network.rule = two_mbit_outwards
        rates = await cluster[A].service.links.rates(B)
        assert rates["out_mbit_per_s"] == pytest.approx(2, rel=0.01)
        assert rates["in_mbit_per_s"] > 100
        assert await cluster[A].service.links.rates("nobody") == {}
