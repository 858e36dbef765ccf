"""Removes the entries of dropped parts in the background (``catalog/dropped_parts.py``).
One responsive node does this."""

import asyncio

import structlog

from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import ClusterView
from node.common.ports.errors import NodeError
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import preferred
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM
from node.records.catalog.dropped_parts import next_removal
from node.service.access.authorizer import Access
from node.service.records.writer import RecordWriter

IDLE_S = 30.0
PAUSE_S = 0.5
"""The pause between two writes, which leaves most of the time to clients' edits."""

log = structlog.get_logger()


class PartRemoval:
    def __init__(
        self, me: NodeId, cluster: ClusterView, access: Access, writer: RecordWriter
    ) -> None:
        self._me = me
        self._peers = cluster.peers
        self._access = access
        self._writer = writer

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            await asyncio.sleep(IDLE_S)
            try:
                while next_removal(self._access.stored) and is_responsible(self._me, self._peers):
                    await self._writer.change(SYSTEM, next_removal)
                    await asyncio.sleep(PAUSE_S)
            except NodeError as error:
                log.info("dropped entries not removed yet", reason=str(error))


def is_responsible(me: NodeId, peers: Peers) -> bool:
    alive = {me, *peers.others} - peers.suspected
    return preferred(ACCESS_REPOSITORY.key, VoterSet.of(alive), alive) == me
