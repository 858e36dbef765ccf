"""Fills in a test node's skipped history, newest version first, like
``cluster/repair/backfill.py`` (K10)."""

from dataclasses import replace
from itertools import takewhile
from typing import TYPE_CHECKING

from node.protocol.messages import HistoryEntry
from node.protocol.recovery import catch_up
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.values import REPOSITORY

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node

PAGE = 3
PAUSE_S = 1.0


class Backfill:
    """Fetches skipped history from peers, until the node crashes."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._busy = False

    def wake(self) -> None:
        if not self._busy and self._node.disk.skipped:
            self._busy = True
            self._node.after(self._node.sim.conditions.backfill_delay(), self._round)

    def _round(self) -> None:
        node = self._node
        peers = (
            peer for peer in node.sim.nodes.values() if peer is not node and node.reaches(peer)
        )
        if node.disk.failed or not any(self._of(peer) for peer in peers):
            node.after(PAUSE_S, self._round)
            return
        self._busy = False
        self.wake()

    def _of(self, peer: Node) -> bool:
        node = self._node
        sim = self._node.sim
        history = node.disk.history
        version = node.disk.skipped
        above = history[version]
        rows = peer.disk.history[max(version - PAGE, 0) : version]
        entries = list(filter(None, takewhile(bool, reversed(rows))))[::-1]
        if len(peer.disk.history) < version or not entries:
            return False
        assert above is not None
        lies = sim.conditions.lie() is not None
        if lies:
            entries[0] = _altered(entries[0])
        try:
            entries = catch_up.leading_to(REPOSITORY, above.change.base, entries)
        except catch_up.HistoryRefused as error:
            if not lies:
                raise Broken(
                    f"{node.name} refuses the skipped history of {peer.name}: {error}"
                ) from error
            sim.occasions[Occasion.FALSE_HISTORY] += 1
            return False
        for entry in entries:
            sim.invariants.committed(entry.change)
            at = entry.change.base.version
            if history[at] is None:
                history[at] = entry
                sim.occasions[Occasion.FILLED] += 1
                sim.log(node.name, f"has the skipped version {at + 1} from {peer.name}")
        return True


def _altered(entry: HistoryEntry) -> HistoryEntry:
    first, *others = entry.change.requests
    return HistoryEntry(
        replace(entry.change, requests=(replace(first, actor="mallory"), *others)), None, 0
    )
