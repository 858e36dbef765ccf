"""Tracks journal epochs (R4): this node's own epoch, which is sent in every envelope, and the
epochs of its peers.

Every envelope carries its sender's journal epoch, and an answer from an outdated epoch does not
count. The newest epoch of each node is stored in memory immediately, and on disk a few seconds
later. The write is off the hot path, but early enough that a node's data loss is still detected
after all nodes have restarted.
"""

from collections.abc import Iterable
from functools import partial
from itertools import count

import structlog

from node.common.jobs import Periodic
from node.common.ports.epochs import Epochs, Origin
from node.common.ports.errors import StorageError
from node.protocol.messages import Seen
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch, merge_epochs, together
from node.protocol.recovery.incarnations import Incarnations, merged

log = structlog.get_logger()

KEEP_EVERY_S = 3.5
"""The write then waits up to 1.5 s to share the sync of another."""


class SeenEpochs:
    """The newest epoch of every peer. Implements ``ports.Origins``."""

    def __init__(self, epochs: Epochs) -> None:
        self._epochs = epochs
        self._seen = dict(epochs.seen)
        self._unkept: set[NodeId] = set()
        self._reported: Incarnations = ()
        self._admitted: dict[NodeId, tuple[str, bool]] = {}
        """The journal in each peer's last heartbeat, and whether it belongs to this cluster."""
        self._reached: dict[NodeId, JournalEpoch] = {}
        """The epoch of the process that has answered the last heartbeat to each peer's URL."""
        self._numbers = count(1)
        self.job = Periodic(
            "epoch_saving", partial(self.keep, unhurried=True), every_s=KEEP_EVERY_S
        )

    # ------------------------------------------------------------ envelopes

    @property
    def own(self) -> Origin:
        return Origin(self._epochs.epoch, self._epochs.incarnations)

    def admits(self, node: NodeId, epoch: JournalEpoch) -> bool:
        journal, admitted = self._admitted.get(node, ("", False))
        if journal == epoch.journal:
            return admitted
        founders = self._epochs.member_record.founders
        seen = self._seen.get(node)
        return (
            not founders
            or epoch.journal in founders
            or (seen is not None and seen.journal == epoch.journal)
        )

    def set_admitted(self, node: NodeId, epoch: JournalEpoch, admitted: bool) -> None:
        self._admitted[node] = epoch.journal, admitted

    def set_reached(self, node: NodeId, epoch: JournalEpoch | None) -> None:
        if epoch is None:
            self._reached.pop(node, None)
        else:
            self._reached[node] = epoch

    def is_elsewhere(self, node: NodeId, epoch: JournalEpoch) -> bool:
        """Whether a process other than the one with ``epoch`` has answered at the node's URL
        (I9)."""
        return self._reached.get(node, epoch).boot_id != epoch.boot_id

    def counts(self, node: NodeId, origin: Origin) -> bool:
        epoch = origin.epoch
        if self.is_elsewhere(node, epoch):
            reached = self._reached[node]
            if (epoch.incarnation, epoch.boot) >= (reached.incarnation, reached.boot):
                # A late message of an earlier process is recorded, because it may prove a rollback.
                return False
        if origin.incarnations:
            self._reported = merged(self._reported, origin.incarnations)
        return self.accept(node, origin.epoch)

    def next_id(self) -> str:
        return f"{self._epochs.epoch.boot_id}-{next(self._numbers)}"

    @property
    def incarnations(self) -> Incarnations:
        """Each node's newest incarnation, granted here or learned from a peer.
        Answers from older incarnations are ignored."""
        own = self._epochs.incarnations
        return merged(own, self._reported) if self._reported else own

    # ------------------------------------------------------------ what was seen

    def of(self, node: NodeId) -> JournalEpoch | None:
        return self._seen.get(node)

    def accept(self, node: NodeId, epoch: JournalEpoch | None) -> bool:
        """Records the epoch of ``node``. Returns false if a newer epoch of that node was seen."""
        if epoch is None:
            return True
        known = self._seen.get(node)
        counts, newest = merge_epochs(known, epoch)
        if newest != known:
            self._seen[node] = newest
            self._unkept.add(node)
        return counts

    @property
    def all(self) -> Seen:
        """Returns all known epochs.
        They are sent to a rejoining node, which has lost its own record of them."""
        return tuple(sorted(self._seen.items()))

    def among(self, nodes: Iterable[NodeId]) -> Seen:
        return tuple((node, self._seen[node]) for node in nodes if node in self._seen)

    def learn(self, seen: Iterable[tuple[NodeId, JournalEpoch]]) -> None:
        """Merges in the epochs reported by another member."""
        for node, epoch in seen:
            known = self._seen.get(node)
            newest = together(epoch, known) if known else together(epoch)
            if newest != known:
                self._seen[node] = newest
                self._unkept.add(node)

    async def keep_all(self) -> None:
        """Writes all epochs to disk. Called before a rejoin flag is cleared.
        Raises ``StorageError``."""
        if self._seen:
            await self._epochs.keep_seen(dict(self._seen))

    async def keep(self, *, unhurried: bool = False) -> None:
        unkept = self._unkept
        self._unkept = set()
        if not unkept:
            return
        try:
            await self._epochs.keep_seen(
                {node: self._seen[node] for node in sorted(unkept)}, unhurried=unhurried
            )
        except Exception as error:
            self._unkept |= unkept
            if not isinstance(error, StorageError):
                raise
            log.warning("state of peers not recorded", error=str(error))
