"""Cluster levels: which formats and features the nodes may use, and how a running cluster moves to
the next level.

A new program uses only the cluster's current level, so old and new programs can run side by side.
An operator raises the level by preparing one node. Heartbeats carry each node's ``Levels``, and
``advance`` takes every node through three stages:

    stage      begins when              effect on the node
    prepared   any member is prepared   its journal has the new format,
                                        which older programs refuse to open
    sending    all are prepared         its envelopes have the new version,
                                        which older programs refuse to read
    active     all are sending          it refuses older envelopes (U5),
                                        and offers the new features to clients

No node coordinates the upgrade, so a crash only delays it. Each stage waits until every member has
reached the previous stage (U4), so nodes understand each other throughout. A node whose disk was
lost or rolled back copies the stages of its peers.

Data in a new format never reaches a journal that an older program could open (U2). Only a prepared
node accepts envelopes of a new level, and from then on it sends no envelope of a lower level.

A journal that is new, or was converted from below the lowest level, does not know its cluster's
level. Its node works at the lowest level and reports none, until ``learn`` gives it one (U6).
"""

from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import NamedTuple

from node.protocol.features import Feature

LOWEST = 9
"""The level of the previous release. A cluster below it is converted (``node/migrations``)."""
HIGHEST = 10
"""The highest cluster level.
Each level needs its own journal format (``storage/journal/levels.py``) and envelope version."""
UNKNOWN = 1
"""Stands for a level that a node has not reported, or has yet to learn."""


@dataclass(frozen=True, slots=True)
class Levels:
    """The level that one node has reached in each stage."""

    supported: int = LOWEST
    """The highest level that the node's program supports."""
    prepared: int = LOWEST
    sending: int = LOWEST
    active: int = LOWEST

    def __post_init__(self) -> None:
        if not UNKNOWN <= self.active <= self.sending <= self.prepared <= self.supported:
            raise ValueError(
                "invalid levels: must satisfy active <= sending <= prepared <= supported"
            )

    def allows(self, feature: Feature) -> bool:
        return feature.allowed_at(self.active)

    def accepts(self, level: int) -> bool:
        """Whether this node accepts messages of this envelope level.
        Heartbeats are exempt, because they announce upgrades."""
        return self.active <= level <= self.prepared

    def received(self, level: int) -> Levels:
        """Raise ``sending`` to the level of a received envelope, because this node may forward the
        envelope's content."""
        return replace(self, sending=level) if level > self.sending else self

    def restarted(self) -> Levels:
        """Return the levels after a restart.
        ``sending`` is not stored, so it is assumed to equal the prepared level."""
        return replace(self, sending=self.prepared)

    def merged(self, other: Levels) -> Levels:
        """Combine two ``Levels`` by taking the maximum for each stage.
        No stage exceeds this node's ``supported`` level."""
        return Levels(
            supported=self.supported,
            prepared=min(max(self.prepared, other.prepared), self.supported),
            sending=min(max(self.sending, other.sending), self.supported),
            active=min(max(self.active, other.active), self.supported),
        )


UNAWARE = Levels(UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN)
"""The levels assumed for a member that has not reported its own."""
INITIAL = Levels(HIGHEST)
"""A new journal starts at the lowest level, because its cluster may not be finalized."""
FINAL = Levels(HIGHEST, HIGHEST, HIGHEST, HIGHEST)
WITHHELD = replace(UNAWARE, supported=HIGHEST)
"""What a node reports while it does not know its cluster's level. It raises no other node."""


class Recorded(Enum):
    """What a journal says about its cluster's level."""

    LEVEL = auto()
    """The cluster has reached the journal's level."""
    NOTHING = auto()
    """The journal is new, or its record of the level is damaged."""
    CONVERSION = auto()
    """The journal comes from below the lowest level. Either the whole cluster is being converted,
    or this node has been given an old copy of its disk."""


class Report(NamedTuple):
    """What a node says about itself in a heartbeat."""

    levels: Levels = UNAWARE
    is_member: bool = False


def advance(own: Levels, peers: Collection[Levels]) -> Levels:
    """The levels that a node should move to, given the last report of every other member."""
    for peer in peers:
        own = own.merged(peer)
    all_prepared = min(each.prepared for each in (own, *peers))
    own = replace(own, sending=max(own.sending, all_prepared))
    all_sending = min(each.sending for each in (own, *peers))
    return replace(own, active=max(own.active, all_sending))


def report(own: Levels, recorded: Recorded, *, is_member: bool) -> Report:
    """What a node tells its peers (U6). A member whose journal was never converted has founded or
    joined a cluster at the lowest level or above."""
    is_known = recorded is Recorded.LEVEL or (is_member and recorded is Recorded.NOTHING)
    levels = own if is_known else replace(WITHHELD, supported=own.supported)
    return Report(levels, is_member)


def learn(own: Levels, told: Report, peers: Collection[Report]) -> Levels | None:
    """The levels that a node should record, given its own report and the last one of every other
    member. Returns ``None`` while it cannot know its cluster's level (U6)."""
    reports = told, *peers
    if all(each.is_member and each.levels == WITHHELD for each in reports):
        own = replace(own, prepared=HIGHEST)
    elif all(each.levels.active < LOWEST for each in reports):
        return None
    return advance(own, [each.levels for each in peers])


def common(members: Collection[Levels]) -> int:
    """The highest level that all these members support."""
    return min(each.supported for each in members)
