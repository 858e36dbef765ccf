"""Pauses all push mirrors when the cluster may have lost pushes that they have.

That is the case after an operator has accepted a loss, and after all nodes were put back from a
cold copy. A node that knows of either notes it in its data directory, and sends nothing until it
has begun a new generation of mirrors (``node/records/access/hooks/mirrors.py``). That also ends all
browser sessions, because the cluster may have lost sign-outs too.

If only this node runs on a copy, the cluster has lost nothing. Then the node has rejoined, or a
peer is still the process that it knew before.
"""

import asyncio
import secrets
from dataclasses import replace

import structlog

from node.cluster.peers.peers import Peers
from node.common.jobs import Periodic
from node.common.ports.journal import Journal
from node.common.ports.mirrors import DataStamp, DataStampFile
from node.records.access.hooks.mirrors import GENERATION, generation_of, has_mirrors
from node.records.access.records import SYSTEM
from node.records.access.state import AccessState
from node.records.catalog.repositories import cluster_tag
from node.records.catalog.repository_edits import Tags
from node.service.access.authorizer import Access
from node.service.delivery.mirrors.delivery import MirrorDelivery
from node.service.records.writer import RecordWriter

ROUND_S = 5.0
"""How soon the stamp follows a new incarnation."""
RETRY_S = 1.0

log = structlog.get_logger()


class MirrorRollbacks:
    """Watches one node's data directory."""

    def __init__(
        self,
        journal: Journal,
        peers: Peers,
        access: Access,
        writer: RecordWriter,
        delivery: MirrorDelivery,
        file: DataStampFile,
    ) -> None:
        self._journal = journal
        self._peers = peers
        self._access = access
        self._writer = writer
        self._delivery = delivery
        self._file = file
        self._earlier_boots = {epoch.boot_id for epoch in journal.epochs.seen.values()}
        self._suspicious: DataStamp | None = None
        self._saved: DataStamp | None = None
        self._turn = asyncio.Lock()
        self.job = Periodic(
            "mirror_rollbacks",
            self._settle,
            prepare=self._load,
            first_s=0,
            every_s=ROUND_S,
            on_error=lambda error: log.debug(
                "the check for a rollback is repeated", error=str(error)
            ),
            retry_s=RETRY_S,
        )

    def on_lists_changed(self) -> None:
        self.job.wake()

    async def on_loss_accepted(self) -> None:
        """Raises ``StorageError``. An emptied node does not know the mirrors yet."""
        self._delivery.suspects_rollback = True
        stamp = self._suspicious = replace(self._present(), loss_accepted=True)
        async with self._turn:
            await self._file.save(stamp)
            self._saved = stamp
        self.job.wake()

    async def _load(self) -> None:
        found = await self._file.load()
        if found and (found.is_copy or found.loss_accepted):
            self._suspicious = self._suspicious or found

    def _present(self) -> DataStamp:
        generation = generation_of(self._access.state.lists)
        return DataStamp(self._journal.identity.incarnation, generation)

    async def _settle(self) -> None:
        stamp = self._suspicious
        if stamp and not self._access.open:
            written = await self._writer.change(
                SYSTEM, lambda access: self._new_generation(access, stamp)
            )
            if written and has_mirrors(self._access.state):
                log.warning("mirrors paused after a rollback")
            if self._suspicious is stamp:
                self._suspicious = None
        self._delivery.suspects_rollback = self._suspicious is not None
        async with self._turn:
            present = self._present()
            if not self._access.open and not self._suspicious and present != self._saved:
                await self._file.save(present)
                self._saved = present

    def _new_generation(self, access: AccessState, stamp: DataStamp) -> Tags:
        is_needed = has_mirrors(access) or self._access.has_sign_outs
        if is_needed and (stamp.loss_accepted or self._is_new_rollback(access, stamp)):
            return {cluster_tag(GENERATION): secrets.token_hex(16).encode()}
        return {}

    def _is_new_rollback(self, access: AccessState, stamp: DataStamp) -> bool:
        if stamp.generation != generation_of(access.lists):  # another node has noticed it
            return False
        if stamp.incarnation != self._journal.identity.incarnation:
            return False
        epochs = (pong.epoch for pong in self._peers.pongs.values())
        return self._earlier_boots.isdisjoint(epoch.boot_id for epoch in epochs if epoch)
