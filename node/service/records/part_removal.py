"""Removes the entries of dropped parts in the background (``catalog/dropped_parts.py``).
One responsive node does this."""

import structlog

from node.cluster.peers.choice import is_chosen
from node.cluster.replica.parts import ClusterView
from node.common.jobs import Periodic
from node.records.access.records import SYSTEM
from node.records.catalog.dropped_parts import next_removal
from node.service.access.authorizer import Access
from node.service.records.writer import RecordWriter

IDLE_S = 30.0
PAUSE_S = 0.5
"""The pause between two writes, which leaves most of the time to clients' edits."""

log = structlog.get_logger()


class PartRemoval:
    def __init__(self, cluster: ClusterView, access: Access, writer: RecordWriter) -> None:
        self._peers = cluster.peers
        self._access = access
        self._writer = writer
        self.job = Periodic(
            "part_removal",
            self._round,
            every_s=IDLE_S,
            on_error=lambda error: log.info("dropped entries not removed yet", reason=str(error)),
        )

    async def _round(self) -> float | None:
        if not (next_removal(self._access.stored) and is_chosen(self._peers)):
            return None
        await self._writer.change(SYSTEM, next_removal)
        return PAUSE_S
