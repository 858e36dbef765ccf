"""The newest known incarnation of each node, and which answers come from an older one (R4).

A node that rejoins after losing its journal takes a new incarnation. A majority stores it before the node answers anything.
Every promise, vote and read answer has its sender's incarnation, and its envelope has the table of incarnations that the sender
knows. **An answer counts only while neither this node nor the sender of any other answer in the same count knows a newer
incarnation of its sender.**
Otherwise a vote from before the loss could be counted after the same node, with an empty journal, told a majority that it has
no such vote (crash-consistent quorums: Michael et al., "Recovering Shared Objects Without Stable Storage", DISC 2017).

A table stays true forever: a stored incarnation was granted to one process only. So any tables can be merged, and counting by
the merged table leaves out the same answers or more, never fewer.
"""

from collections.abc import Iterable

from node.protocol.model.ids import NodeId

Incarnations = tuple[tuple[NodeId, int], ...]
"""Pairs of (node, newest known incarnation), sorted by node. A node that is not listed is in its first incarnation."""

FIRST = 1
"""The incarnation of a node that never lost its journal."""


def merged(*tables: Incarnations) -> Incarnations:
    """Return the newest incarnation of each node that appears in any of ``tables``."""
    found: dict[NodeId, int] = {}
    for table in tables:
        for node, incarnation in table:
            if incarnation > found.get(node, FIRST):
                found[node] = incarnation
    return tuple(sorted(found.items()))


def newest(table: Incarnations, node: NodeId) -> int:
    """Return the newest incarnation of ``node`` according to ``table``."""
    return dict(table).get(node, FIRST)


def older(answered: Iterable[tuple[NodeId, int]], table: Incarnations) -> frozenset[NodeId]:
    """Nodes that answered in an older incarnation than ``table`` has."""
    return frozenset(node for node, incarnation in answered if incarnation < newest(table, node))
