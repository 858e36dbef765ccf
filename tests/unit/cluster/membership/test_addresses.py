"""Nodes whose listed addresses are dead find each other again without a majority.
The tests run in simulated time."""

from contextlib import asynccontextmanager

import pytest
from msgspec import structs

from node.common.ports.errors import PeerUnreachable
from node.protocol.messages import Ping
from node.records.catalog.node_edits import NodeChangeRefused
from node.runtime.adapters import Adapters
from node.service.cluster.nodes import AddressNotRecorded, NodeUpdate
from tests.support.in_process import runtime
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated


def url(port):
    return f"http://127.0.0.1:{port}"


class Machines:
    """Gives the fake network addresses: a message arrives only if its sender has the receiver's
    true address."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.at = {each.id: each.url for each in cluster.members}
        self.left_behind = {}
        """Maps an address to the answer of the old copy that runs there."""
        self.probed = []
        self.tip = 0

    def rule(self, sender, to, message):
        is_probe = message == Ping()
        return (
            0.001
            if is_probe or (self.cluster[sender].up and self.used(sender).get(to) == self.at[to])
            else None
        )

    def used(self, node):
        return self.cluster[node].runtime.nodes.urls

    async def probe(self, sender, node, record):
        self.probed.append(record.url)
        if record.url in self.left_behind:
            return self.left_behind[record.url]
        if record.url != self.at[node] or not self.cluster[node].up:
            raise PeerUnreachable("the connection was refused")
        return await self.cluster[node].runtime.serving.on_question(sender, Ping())

    async def move(self, ports):
        moved = {node: url(port) for node, port in ports.items()}
        for node in moved:
            await self.cluster[node].crash()
        self.at |= moved
        for node in moved:
            await self.cluster[node].start()
        await self.cluster.settle(5)

    async def update(self, through, node):
        await self.cluster[through].service.nodes.update(
            "operator", node, NodeUpdate(url=self.at[node])
        )

    async def check_working(self):
        await self.cluster.settle(15)
        for node in self.at:
            assert {
                name: each.url for name, each in self.cluster[node].data.nodes.nodes.items()
            } == self.at
            assert self.used(node) == self.at
            assert self.cluster[node].runtime.nodes.provisional == {}
            parents = [self.tip] if self.tip else []
            assert (await self.cluster.push(node, self.tip + 1, *parents)).position
            self.tip += 1


@asynccontextmanager
async def machines(monkeypatch):
    def with_probe(**parts):
        return Adapters(
            **parts, probe=lambda node, record: made.probe(parts["nodes"].me, node, record)
        )

    monkeypatch.setattr(runtime, "Adapters", with_probe)
    cluster = InProcessCluster(replicas=3, heartbeat_s=1.0, suspect_after_s=2.0)
    made = Machines(cluster)
    async with cluster:
        assert (await cluster.create(A)).position
        cluster.network.rule = made.rule
        yield made


@pytest.mark.parametrize("moved", [(B, C), (A, B, C)])
@simulated
async def test_nodes_that_move_back_together_reconnect_by_themselves(monkeypatch, moved):
    async with machines(monkeypatch) as net:
        for node in moved:
            await net.move({node: 4000 + int(node[-1])})
            await net.update(B if node == A else A, node)
        await net.check_working()
        await net.move({node: 3000 + int(node[-1]) for node in moved})
        await net.check_working()


@simulated
async def test_nodes_that_all_move_at_once_are_updated_without_a_majority(monkeypatch):
    async with machines(monkeypatch) as net:
        await net.move({A: 5001, B: 5002, C: 5003})
        with pytest.raises(NodeChangeRefused, match="must run at"):
            await net.cluster[A].service.nodes.update("operator", B, NodeUpdate(url=url(5009)))
        assert not net.cluster[A].runtime.nodes.provisional
        with pytest.raises(AddressNotRecorded, match="node-1 now reaches node-2"):
            await net.update(A, B)
        await net.update(B, A)
        await net.update(B, C)
        await net.check_working()


@simulated
async def test_two_nodes_swap_their_addresses(monkeypatch):
    async with machines(monkeypatch) as net:
        await net.move({B: 3003, C: 3002})
        for node in B, C:
            await net.update(A, node)
        await net.check_working()


@simulated
async def test_a_copy_that_was_left_at_a_former_address_is_never_taken_for_the_node(monkeypatch):
    async with machines(monkeypatch) as net:
        cluster = net.cluster
        for weight in 2, 3, 4:
            await cluster[A].service.nodes.update("operator", B, NodeUpdate(weight=weight))
        await cluster.settle(3)
        old = await net.probe(A, B, cluster[A].runtime.nodes.records[B])
        await net.move({B: 4002})
        await net.update(A, B)
        net.left_behind[url(3002)] = structs.replace(old, nodes_version=100)
        net.probed = []
        await cluster[B].crash()
        await cluster.settle(15)
        assert not net.probed, "a node that has a majority does not look for its peers"
        await cluster[C].crash()
        await cluster.settle(15)
        assert set(net.probed) == {url(3002)}
        assert net.used(A)[B] == url(4002)
