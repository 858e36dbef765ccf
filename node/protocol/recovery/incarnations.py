"""Tracks the newest known incarnation of each node, and finds answers that come from an older
incarnation (R4).

A node that rejoins after losing its journal takes a new incarnation, which a majority stores before
the node answers anything. Every promise, vote and read answer carries its sender's incarnation, and
its envelope carries the sender's table of incarnations. **An answer does not count if a newer
incarnation of its sender is known to this node, or to the sender of any other answer in the same
tally.** Otherwise a voter could lose its journal and tell a majority that it never voted, and its
old vote could still be counted afterwards (crash-consistent quorums: Michael et al., "Recovering
Shared Objects Without Stable Storage", DISC 2017).

A table never becomes wrong, because a stored incarnation was granted to only one process. Any
tables can therefore be merged, and an answer excluded by any original table is also excluded by the
merged table.
"""

from collections.abc import Iterable

from node.protocol.model.ids import NodeId

Incarnations = tuple[tuple[NodeId, int], ...]
"""Pairs of (node, newest known incarnation), sorted by node.
A node that is not listed is in its first incarnation."""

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
    return dict(table).get(node, FIRST)


def older(answered: Iterable[tuple[NodeId, int]], table: Incarnations) -> frozenset[NodeId]:
    """Return the nodes that answered in an older incarnation than the one in ``table``."""
    return frozenset(node for node, incarnation in answered if incarnation < newest(table, node))
