"""Finds peers that have returned to a former address, and records provisional addresses in the list
of nodes.

Changing the list takes a majority, which nodes with wrong addresses cannot form. So a node first
uses an address provisionally (``Nodes.use_address``), and records it when a majority is connected.
The address comes from ``node update`` or from this node's own ``members`` setting. It never comes
from the peer, or a staging copy could draw production's traffic to itself.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf

import structlog
from msgspec.structs import replace

from node.cluster.membership.node_list import UPDATE_ERRORS, NodeListKeeper, log_new_failure
from node.cluster.peers.nodes import ProvisionalAddress
from node.cluster.replica.parts import ClusterView
from node.common.jobs import Periodic
from node.common.ports.errors import NodeError, TransportError
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId
from node.protocol.recovery.founding import foreign
from node.records.access.records import SYSTEM, RecordRefused
from node.records.catalog import node_edits
from node.records.catalog.nodes import NodeList, NodeRecord, decode_nodes

CHECK_S = 2.0

Probe = Callable[[NodeId, NodeRecord], Awaitable[Pong]]
"""Sends one empty heartbeat to a node whose address and key are not in the node list yet.
Raises ``TransportError``."""

log = structlog.get_logger()


class AddressFinder:
    def __init__(self, cluster: ClusterView, keeper: NodeListKeeper, probe: Probe) -> None:
        self._cluster = cluster
        self._nodes = cluster.nodes
        self._keeper = keeper
        self._probe = probe
        self._sought: set[NodeId] = set()
        """The peers that have been silent since this node last lacked a majority.
        No other peer is looked for elsewhere."""
        self.job: Periodic = Periodic(
            "addresses",
            self._round,
            every_s=lambda: 0 if self._nodes.other_urls else inf,
            gather_s=CHECK_S,
            only_if=lambda: bool(self._nodes.other_urls),
            expected=UPDATE_ERRORS,
            on_error=lambda error: log_new_failure(self.job, error),
        )

    def on_nodes_changed(self) -> None:
        self.job.wake()

    async def _round(self) -> None:
        await self._search()
        if self._nodes.provisional and self._nodes.from_list:
            await self._record()

    async def _search(self) -> None:
        silent = self._nodes.other_urls.keys() - set(self._cluster.peers.heartbeats.heard)
        self._sought &= silent
        if self._sought != silent:
            try:
                await self._keeper.refresh()
            except NodeError:
                self._sought = silent
        await asyncio.gather(*map(self._look_for, sorted(self._sought)))

    async def _look_for(self, node: NodeId) -> None:
        """Asks the address in use last, because a peer that has just restarted may answer at
        both."""
        record = self._nodes.records[node]
        url = self._nodes.other_urls.get(node)
        if url is None or not await self._answers(node, replace(record, url=url)):
            return
        if await self._answers(node, record):
            return
        if self._nodes.records[node] == record:
            self._nodes.use_address(node, url, SYSTEM)

    async def _answers(self, node: NodeId, record: NodeRecord) -> bool:
        """Whether the peer itself answers. A copy of it, left behind at a former address, has the
        same key and cluster ID, but its list of nodes lacks the move."""
        with suppress(TransportError, RecordRefused):
            pong = await self._probe(node, record)
            own = self._nodes.current
            if is_foreign(self._cluster, pong) or pong.nodes_version < own.version:
                return False
            known = decode_nodes(pong.nodes).nodes.get(node)
            return known is not None and own.nodes[node].url in (known.url, *known.former_urls)
        return False

    async def _record(self) -> None:
        def edit(node: NodeId, address: ProvisionalAddress, nodes: NodeList) -> NodeList:
            if not address.fits(nodes.nodes.get(node)):
                return nodes
            return node_edits.move(nodes, node, address.url, address.replaces)

        await self._keeper.refresh()
        for node, address in tuple(self._nodes.provisional.items()):
            if node in self._cluster.peers.heartbeats.heard:
                await self._keeper.change(address.actor, partial(edit, node, address))


def is_foreign(cluster: ClusterView, pong: Pong) -> bool:
    """Whether a probe's answer comes from another cluster with the same names and keys (I1)."""
    if pong.member_record is None:
        return False
    return foreign(cluster.peers.identity.founders, pong.member_record.founders)
