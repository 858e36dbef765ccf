"""Tracks this node's cluster, and detects peers that belong to a different cluster (I1).

Every heartbeat names its sender's cluster. A journal without a cluster permanently joins the first
cluster named by a peer.
"""

import asyncio
from collections.abc import Sequence

import structlog

from node.cluster.peers.founding import FoundingRecord, NodeFolder
from node.common.ports.epochs import Epochs
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import MemberState
from node.protocol.recovery.founding import Founders, cluster_id, foreign

CONFLICT_S = 15.0
"""A cluster ID conflict is reported until this long after the last heartbeat that showed the
conflict."""

log = structlog.get_logger()


class ClusterIdentity:
    """This node's cluster identity.
    It is stored in the journal and copied to ``folders``, a list of (folder, record) pairs."""

    def __init__(
        self,
        epochs: Epochs,
        folders: Sequence[tuple[NodeFolder, FoundingRecord | None]] = (),
        known: FoundingRecord | None = None,
    ) -> None:
        known = known or FoundingRecord()
        self.vouchers = dict(known.vouchers)
        self.problem = ""
        """Why a copy of the identity could not be updated."""
        self.changed = asyncio.Event()
        """Set on every save. It wakes the task that presents vouchers and retries failed saves."""
        self._grown_at = known.grown_at
        self._wanted_id = known.wanted_id
        self._epochs = epochs
        self._saved = dict(folders)
        self._conflicts: dict[NodeId, tuple[str, float]] = {}
        self._joining = asyncio.Lock()
        self._saving = asyncio.Lock()

    @property
    def founders(self) -> Founders:
        return self._epochs.member_record.founders

    @property
    def id(self) -> str:
        return cluster_id(self.founders) or self._wanted_id

    def conflicts(self, now: float) -> dict[NodeId, str]:
        """Maps each peer from a different cluster to that cluster's ID."""
        return {
            peer: other
            for peer, (other, at) in sorted(self._conflicts.items())
            if now - at < CONFLICT_S
        }

    async def compare(self, peer: NodeId, founders: Founders, now: float) -> bool:
        """Records which cluster a peer belongs to. Returns false if it is not this node's cluster.
        Raises ``StorageError``."""
        if not self._is_other(founders) and not set(founders) <= set(self.founders):
            await self.join(founders)
        if not self._is_other(founders):
            self._conflicts.pop(peer, None)
            return True
        other = cluster_id(founders)
        if self.conflicts(now).get(peer) != other:
            log.error(
                "peer belongs to another cluster",
                peer=peer,
                peer_cluster_id=other,
                cluster_id=self.id,
            )
        self._conflicts[peer] = other, now
        return False

    def _is_other(self, founders: Founders) -> bool:
        if founders and self._wanted_id and not self.founders:
            return cluster_id(founders) != self._wanted_id
        return foreign(self.founders, founders)

    async def join(self, founders: Founders) -> None:
        """Joins the cluster of these founders, unless this node belongs to a different cluster.
        Raises ``StorageError``."""
        async with self._joining:
            if not foreign(self.founders, founders):
                await self._epochs.add_founders(founders)
        await self.save()

    async def record_growth(self) -> None:
        """Saves the current epoch outside the journal, to detect a disk rollback to a time before
        the cluster grew (I5)."""
        if self._epochs.member_record.state is MemberState.MEMBER:
            self._grown_at = self._epochs.epoch
            await self.save()

    async def keep_voucher(self, peer: NodeId, voucher: bytes) -> None:
        if self.vouchers.get(peer) != voucher:
            self.vouchers[peer] = voucher
            await self.save()

    async def save(self) -> None:
        """Updates the copies of the identity.
        A failure is not fatal, as a node with a full disk must still serve reads."""
        async with self._saving:
            record = FoundingRecord(self.founders, dict(self.vouchers), self._grown_at)
            problem = ""
            for folder, saved in self._saved.items():
                if record.founders and record != saved:
                    try:
                        await folder.save_founding(record)
                    except OSError as error:
                        problem = f"the cluster ID cannot be saved: {error}"
                    else:
                        self._saved[folder] = record
            if problem and not self.problem:
                log.error("cluster ID not saved", reason=problem)
            self.problem = problem
            self.changed.set()
