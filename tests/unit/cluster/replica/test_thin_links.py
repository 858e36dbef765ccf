"""On a thin link, each peer is sent the bytes of a push about once."""

import asyncio
from collections import Counter

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Commit, Download, HistoryPage, Prepare, Promise
from node.protocol.transit import SLOWEST_BYTES_PER_S
from node.service.write.command import Command
from tests.support.fakes.fakes import LATENCY_S, Network
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)


class ThinLinks:
    """A rule for the fake networks. Each node's packs and commits queue on a link of 2 Mbit/s."""

    def __init__(self, cluster):
        self.pack_bytes = Counter()
        """How many bytes of packs each node has been sent inside prepares and promises."""
        self.history_bytes = Counter()
        self._free_at = Counter()
        cluster.network.rule = cluster.fallback.rule = self

    def __call__(self, sender, to, message):
        if not isinstance(message, Prepare | Commit | Promise | HistoryPage):
            return LATENCY_S
        size = sum(len(each.pack) for each in getattr(message, "packs", ()))
        counts = self.history_bytes if isinstance(message, HistoryPage) else self.pack_bytes
        counts[to] += size
        now = asyncio.get_running_loop().time()
        self._free_at[sender] = max(now, self._free_at[sender]) + size / SLOWEST_BYTES_PER_S
        return self._free_at[sender] - now + LATENCY_S


def with_broker():
    cluster = InProcessCluster()
    cluster.fallback = Network()
    return cluster


def sent(network, kind):
    return [message for _, _, message in network.log if isinstance(message, kind)]


@pytest.mark.parametrize("size", [20_000, 60_000])
@simulated
async def test_a_pack_in_a_prepare_is_sent_to_each_peer_once(size):
    async with with_broker() as cluster:
        await cluster.create()
        links = ThinLinks(cluster)
        for old, node in enumerate((A, B, C)):
            outcome = await cluster.push(node, old + 1, old, content=bytes([old]) * size)
            assert outcome.kind is OutcomeKind.COMMITTED
            await cluster.settle(1)
        assert links.pack_bytes == dict.fromkeys((A, B, C), 2 * size)
        assert not sent(cluster.network, Download)


@simulated
async def test_a_prepare_that_the_broker_has_lost_is_repeated_without_its_pack():
    async with with_broker() as cluster:
        await cluster.create()
        cluster.network.rule = lambda *sent: None if isinstance(sent[2], Prepare) else LATENCY_S
        outcome = await cluster.push(A, 1, content=bytes(60_000))
        assert outcome.kind is OutcomeKind.COMMITTED
        assert [prepare.packs for prepare in sent(cluster.fallback, Prepare)] == [(), ()]


@simulated
async def test_a_prepare_with_thousands_of_refs_does_not_occupy_the_broker():
    async with with_broker() as cluster:
        await cluster.create()
        cluster.network.log.clear()
        commands = [Command(f"refs/tags/v{number}", oid(0), oid(1)) for number in range(2_000)]
        outcome = await push_to(cluster[A].service, NAME, commands)
        assert outcome.kind is OutcomeKind.COMMITTED
        assert not sent(cluster.network, Prepare)


@simulated
async def test_a_catch_up_asks_no_second_holder_while_the_first_is_only_slow():
    async with with_broker() as cluster:
        await cluster.create()
        await cluster[C].crash()
        for old in range(10):
            await cluster.push(A, old + 1, old, content=bytes([old]) * 60_000)
        links = ThinLinks(cluster)
        await cluster[C].start()
        await cluster.settle(10)
        assert await cluster.main(C) == 10
        assert links.history_bytes[C] == 10 * 60_000
