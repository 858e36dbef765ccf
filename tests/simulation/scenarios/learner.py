"""Runs a test node's catch-up (R2), like ``replica/catch_up.py``. Fetches objects and then verified
history from any peer that has them. If a peer is ahead but offers no usable history, the node
installs a snapshot (K9).

The node sees only a peer's durable state, because readers of a WAL see a commit only after its
fsync.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from node.protocol.consensus.acceptor import CommitOp, SnapshotOp
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId, Position
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.recovery.snapshot import Snapshot
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.disk import SNAPSHOT
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.snapshots import history_of, snapshot_of
from tests.simulation.scenarios.values import REPOSITORY

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node

PAUSE_S_MAX = 1.0
"""The longest pause between retries. A node that is behind never stops retrying."""


class Learner:
    """Performs a node's catch-up, until the node crashes. Concurrent calls are combined."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._up_to = 0
        self._holders: tuple[NodeId, ...] = ()
        self._known_committed: set[Position] = set()
        self._busy = False
        self.skipping = False
        """Whether a snapshot is being installed.
        This is true from the arrival of its pages until its write completes."""

    def to(
        self, version: int, holders: tuple[NodeId, ...], known_committed: Position | None
    ) -> None:
        node = self._node
        if version <= node.register.position.version:
            return
        self._up_to = max(self._up_to, version)
        self._holders = tuple(dict.fromkeys((*holders, *self._holders)))
        if known_committed:
            self._known_committed.add(known_committed)
        if not self._busy:
            self._busy = True
            node.after(node.sim.conditions.direct_delay(), self._page, 0)

    def _page(self, failures: int) -> None:
        node = self._node
        here = node.register.position
        if here.version >= self._up_to:
            self._busy = False
            self._holders = ()
            self._known_committed = set()
            return
        names = dict.fromkeys((*self._holders, *node.register.voters.nodes, *node.sim.nodes))
        others = (node.sim.nodes[name] for name in names if name != node.name)
        peers = [peer for peer in others if node.reaches(peer)]
        for peer in peers:
            if peer.disk.register.position.version > here.version and self._of(peer):
                return
        self._skip(peers, failures)

    def _of(self, peer: Node) -> bool:
        node = self._node
        here = node.register.position
        page = history_of(peer, here.version)
        try:
            proved = node.sim.steps(node.register, page, self._known_committed)
        except HistoryRefused as error:
            raise Broken(f"{node.name} refuses the history of {peer.name}: {error}") from error
        if not proved or any(
            node.get(step.change, (peer.name,)) for step in proved if step.needs_objects
        ):
            needed = (pack for step in proved if step.needs_objects for pack in step.change.packs)
            node.sim.occasions[Occasion.PACKS_GONE] += self._gone(needed)
            return False
        node.deleted_at_version = max(node.deleted_at_version, page.deleted_at_version)
        for step in proved[:-1]:
            node.write(CommitOp(REPOSITORY, step.change), step.certificate)
        node.write(
            CommitOp(REPOSITORY, proved[-1].change),
            proved[-1].certificate,
            lambda: self._learned(here),
        )
        return True

    def _skip(self, peers: list[Node], failures: int) -> None:
        """Installs the first valid snapshot from these peers.
        Other work continues while its packs are downloaded."""
        node = self._node
        for number, peer in enumerate(peers, 1):
            if not node.reaches(peer):
                continue
            snapshot = snapshot_of(peer, node.register.position, self._known_committed)
            if snapshot:
                self.skipping = True
                delay_s = node.sim.conditions.download_delay(node.name)
                node.after(
                    delay_s,
                    self._install,
                    snapshot,
                    node.register.position,
                    peers[number:],
                    failures,
                )
                return
        node.after(min(0.2 * (failures + 1), PAUSE_S_MAX), self._page, failures + 1)

    def _install(
        self, snapshot: Snapshot, here: Position, others: list[Node], failures: int
    ) -> None:
        node = self._node
        needs = snapshot.register.needs(here.version)
        if snapshot.register.position.version > node.register.position.version:
            if not snapshot.register.voters.may_follow(node.register.voters):
                raise Broken(f"{node.name} refuses a good snapshot for its voters")
            node.sim.occasions[Occasion.HANDOVER_SKIPPED] += (
                snapshot.register.voters != node.register.voters
            )
        if node.get(needs, ()):
            self.skipping = False
            node.sim.occasions[Occasion.REPLACED] += self._gone(needs.packs)
            self._skip(others, failures)
            return
        op = SnapshotOp(REPOSITORY, snapshot.entry.change, snapshot.register)
        node.write(op, snapshot.entry.certificate, lambda: self._installed(here))

    def _installed(self, before: Position) -> None:
        self.skipping = False
        # After a failed fsync the snapshot may still be on the disk, and needs its packs.
        if not self._node.disk.failed:
            self._node.disk.stage.pop(SNAPSHOT, None)
        self._learned(before)

    def _gone(self, packs: Iterable[PackRef]) -> bool:
        """Whether any of the packs is missing from every disk."""
        return any(
            not any(node.disk.holds((pack,)) for node in self._node.sim.nodes.values())
            for pack in packs
        )

    def _learned(self, before: Position) -> None:
        """Fetches the next page of history.
        Pauses first if the previous page did not advance the journal."""
        if self._node.register.position == before:
            self._node.after(0.5, self._page, 1)
        else:
            self._page(0)
