"""Fetches history (R2) or a snapshot (K9) for a test node from a peer that is ahead, like
``service/cluster/peer_history.py``.

Pages are built and verified by the real code (``protocol/recovery/snapshot.py``). A falsified
snapshot must be refused.
"""

from collections.abc import Collection
from itertools import takewhile
from typing import TYPE_CHECKING

from msgspec import structs

from node.protocol.messages import HistoryEntry, HistoryPage, SnapshotPage
from node.protocol.model.ids import Position
from node.protocol.recovery import snapshot
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.recovery.snapshot import Snapshot
from tests.simulation.scenarios.conditions import Lie, Occasion
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.values import REPOSITORY

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node


def history_of(peer: Node, since: int) -> HistoryPage:
    """Returns a peer's history up to the first missing version.
    The page is empty if the caller needs a snapshot instead."""
    sim = peer.sim
    register = peer.disk.register
    rows = peer.disk.history[since:]
    entries = tuple(filter(None, takewhile(bool, rows)))
    sim.occasions[Occasion.HISTORY_MISSING] += len(entries) < len(rows)
    far = len(rows) > sim.conditions.far
    return HistoryPage(
        REPOSITORY, () if far else entries, register.position, register.deleted_at_version
    )


def snapshot_of(
    peer: Node, here: Position, known_committed: Collection[Position]
) -> Snapshot | None:
    """Returns a snapshot of the peer's current value, if it passes verification and is newer than
    ``here``."""
    sim = peer.sim
    disk = peer.disk
    if disk.register.position.version <= here.version:
        return None
    entry = disk.history[-1]
    assert entry is not None
    honest = Snapshot(disk.register, entry)
    false = _false(peer, honest)
    try:
        pages = (false or honest.page(0),)
        return snapshot.proved(
            REPOSITORY, pages, lambda voters, proof: sim.flaw(proof, voters), known_committed
        )
    except HistoryRefused as error:
        if false is not None:
            sim.occasions[Occasion.FALSE_SNAPSHOT] += 1
        elif entry.change.value and (
            entry.certificate is not None or entry.change.position in known_committed
        ):
            raise Broken(f"a good snapshot of {peer.name} is refused: {error}") from error
        return None


def _false(peer: Node, honest: Snapshot) -> SnapshotPage | None:
    """Returns a falsified snapshot page, or ``None`` if the peer is honest or has nothing to
    falsify."""
    lie = peer.sim.conditions.lie()
    doubt = peer.disk.record.in_doubt
    if lie is Lie.REF and honest.register.refs:
        page = honest.page(0)
        return structs.replace(page, refs=page.refs[1:])
    if lie is Lie.PACK and honest.register.packs:
        page = honest.page(0)
        return structs.replace(page, pack_list=page.pack_list[1:])
    if lie in (Lie.UNDECIDED, Lie.BORROWED) and doubt is not None:
        entry = HistoryEntry(doubt, honest.entry.certificate if lie is Lie.BORROWED else None, 0)
        return Snapshot(honest.register.applied(doubt), entry).page(0)
    return None
