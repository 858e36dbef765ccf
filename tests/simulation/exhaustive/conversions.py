"""Explores every interleaving of upgrades, conversions, lost disks and old copies of disks (U6).

    python -m tests.simulation.exhaustive.conversions [BOUND…]

The search runs the product's own ``report``, ``learn`` and ``advance``. A node may act on any
heartbeat that a peer has ever sent, or on none, which covers peers that are down. A rejoin is a
single step. The previous release is modeled by ``advance`` alone, and never gets a disk back that
this release has converted.

The search checks that a cluster is finalized only on request or once every member has been
converted, that no node raises a cluster below the lowest level, and that the nodes agree on a level
once they all run this release. ``tests/unit/protocol/test_levels.py`` explores the stages (U4, U5).
"""

import sys
from collections import deque
from dataclasses import replace
from itertools import product
from typing import NamedTuple

from node.protocol import levels as rules
from node.protocol.levels import FINAL, HIGHEST, INITIAL, LOWEST, Levels, Recorded, Report

NODES = range(3)
ROUNDS = 5
"""So many rounds of heartbeats take every node through all stages."""


class Bound(NamedTuple):
    what: str
    level: int
    """The level at which the previous release runs the cluster at first."""
    old_disks: int = 0
    """How often a node may get a copy of its disk from below the lowest level."""
    emptied: int = 0
    """How often a node may start on an empty directory."""
    finalizes: bool = False
    """Whether the operator may finalize. Only then does the search follow the stages."""


BOUNDS = {
    "old-disks": Bound("any node gets an old disk during an upgrade", LOWEST, old_disks=3),
    "old-and-empty": Bound("disks are also lost", LOWEST, old_disks=2, emptied=2),
    "finalizing": Bound("the operator finalizes", LOWEST, old_disks=1, finalizes=True),
    "conversion": Bound("a cluster is converted, and disks are lost", LOWEST - 1, emptied=2),
}


class Node(NamedTuple):
    levels: Levels
    recorded: Recorded = Recorded.LEVEL
    is_member: bool = True
    sent: frozenset = frozenset()
    """Every heartbeat so far, as the level of its envelope and its report."""
    was_converted: bool = False
    """Only the invariant checks read this field."""

    @property
    def is_upgraded(self):
        return self.levels.supported == HIGHEST

    @property
    def report(self):
        if not self.is_upgraded:
            return Report(self.levels, self.is_member)
        return rules.report(self.levels, self.recorded, is_member=self.is_member)

    def audible(self, peer):
        """Returns the reports that this node may have of a peer.
        A release reads the envelopes of two levels."""
        known = self.levels.supported - 1, self.levels.supported
        return {Report(), *(report for level, report in peer.sent if level in known)}

    def following(self, reports):
        if not self.is_upgraded:
            wanted = rules.advance(self.levels, [each.levels for each in reports])
        else:
            wanted = rules.learn(self.levels, self.report, reports)
        return self if wanted is None else self._replace(levels=wanted, recorded=Recorded.LEVEL)

    def converted(self):
        return self._replace(levels=INITIAL, recorded=Recorded.CONVERSION, was_converted=True)


class State(NamedTuple):
    nodes: tuple
    old_disks: int = 0
    emptied: int = 0
    is_requested: bool = False
    """Whether the operator has asked to finalize."""

    def having(self, at, node, **changes):
        node = node._replace(sent=node.sent | {(node.levels.sending, node.report)})
        return self._replace(nodes=(*self.nodes[:at], node, *self.nodes[at + 1 :]), **changes)

    def peers(self, at):
        return self.nodes[:at] + self.nodes[at + 1 :]

    @property
    def is_finalizing(self):
        return any(node.levels.prepared == HIGHEST for node in self.nodes)

    @property
    def key(self):
        """The nodes are interchangeable."""
        counted = frozenset((node, self.nodes.count(node)) for node in self.nodes)
        return self._replace(nodes=counted)


class Broken(Exception):
    """An invariant does not hold."""


def explore(bound):
    """Searches breadth first, and returns the states.
    Raises ``Broken`` with the shortest path to a violation."""
    node = Node(Levels(LOWEST, bound.level, bound.level, bound.level))
    first = State((node,) * len(NODES))
    for at in NODES:
        first = first.having(at, node)

    states = {first.key: first}
    queue = deque([(first, ())])
    while queue:
        state, path = queue.popleft()
        violation = _violation(state, bound)
        if violation:
            raise Broken("\n".join((*path, violation)))
        if state.is_finalizing and not bound.finalizes:
            continue
        for at in NODES:
            for label, after in _moves(state, at, bound):
                if after.key not in states:
                    states[after.key] = after
                    queue.append((after, (*path, f"node-{at + 1} {label}")))
    return list(states.values())


def _moves(state, at, bound):
    node = state.nodes[at]
    peers = state.peers(at)
    for reports in product(*map(node.audible, peers)):
        after = node.following(reports)
        if after != node:
            yield f"moves to {after.levels}", state.having(at, after)

    if not node.is_upgraded and node.levels.prepared < LOWEST:
        yield "is converted", state.having(at, node.converted())
    elif not node.is_upgraded:
        upgraded = node._replace(levels=replace(node.levels, supported=HIGHEST))
        yield "is upgraded", state.having(at, upgraded)

    if state.old_disks < bound.old_disks:
        old = node.converted()._replace(is_member=True)
        yield "starts on an old disk", state.having(at, old, old_disks=state.old_disks + 1)
    if state.emptied < bound.emptied:
        empty = node._replace(levels=INITIAL, recorded=Recorded.NOTHING, is_member=False)
        yield "starts on an empty directory", state.having(at, empty, emptied=state.emptied + 1)

    if not node.is_member and all(peer.is_member and _can_talk(node, peer) for peer in peers):
        yield "rejoins", state.having(at, node._replace(is_member=True))
    if bound.finalizes and all(each.is_upgraded and each.is_member for each in state.nodes):
        prepared = replace(node.levels, prepared=HIGHEST)
        after = node._replace(levels=prepared, recorded=Recorded.LEVEL)
        yield "is asked to finalize", state.having(at, after, is_requested=True)


def _can_talk(one, other):
    return one.levels.accepts(other.levels.sending) and other.levels.accepts(one.levels.sending)


def _violation(state, bound):
    nodes = state.nodes
    is_converted = all(node.was_converted for node in nodes)
    if state.is_finalizing and not (state.is_requested or is_converted):
        return "U6: the cluster is finalized by accident"
    if any(not node.is_upgraded and node.levels.prepared > bound.level for node in nodes):
        return "U6: a node that is not converted has been raised"

    if all(node.is_upgraded for node in nodes):
        reached = {node.levels for node in _settled(state).nodes}
        if reached not in ({INITIAL}, {FINAL}):
            return "U6: the nodes do not agree on a level"
        if bound.level < LOWEST and not state.emptied and reached != {FINAL}:
            return "U6: the conversion does not finish"
    return ""


def _settled(state):
    for _, at in product(range(ROUNDS), NODES):
        reports = [peer.report for peer in state.peers(at)]
        state = state.having(at, state.nodes[at].following(reports))
    return state


if __name__ == "__main__":
    for name in sys.argv[1:] or BOUNDS:
        sys.stdout.write(f"{name}: complete, {len(explore(BOUNDS[name])):,} states\n")
        sys.stdout.flush()
