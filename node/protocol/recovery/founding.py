"""Founds a cluster, and tells separately founded clusters apart (I1 to I4 in
``node/protocol/RULES.md``).

A journal's UUID is random, and a journal takes part in one founding only. The founders' journals
therefore identify a cluster: every node that joins or rejoins copies their UUIDs, and two nodes
belong to the same cluster if their ``founders`` overlap. The lists need not be equal, because
earlier releases added the journal of each node that rejoined. Nodes of one cluster merge their
lists, so they all arrive at the same ID without a vote.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from hashlib import sha256

from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch, MemberRecord, MemberState
from node.protocol.recovery.incarnations import FIRST

Founders = tuple[str, ...]
"""The sorted UUIDs of the journals that identify a cluster.
The tuple is empty until a journal belongs to a cluster."""


def foreign(own: Founders, other: Founders) -> bool:
    """Whether the two lists of founders are known to identify different clusters (I1)."""
    return bool(own and other) and set(own).isdisjoint(other)


def merge_founders(own: Collection[str], other: Collection[str]) -> Founders:
    return tuple(sorted({*own, *other}))


def cluster_id(founders: Founders) -> str:
    """The name of a cluster in messages and reports. No decision depends on it."""
    return sha256(min(founders).encode()).hexdigest()[:16] if founders else ""


def has_been_member(epoch: JournalEpoch, record: MemberRecord) -> bool:
    """Whether the node may have voted with this journal. If so, its peers must remember the
    journal's epoch (I4).

    The epoch of an empty journal is not remembered, because the node's real disk may still be
    mounted later.
    """
    if record.state is MemberState.REJOINING:
        return epoch.incarnation > FIRST or epoch.journal in record.founders
    return record.state is MemberState.MEMBER


@dataclass(frozen=True, slots=True)
class Found:
    """The cluster is founded, and this node is a member."""

    founders: Founders


@dataclass(frozen=True, slots=True)
class Lost:
    """The cluster was founded without this journal, so the node has lost its earlier promises and
    votes."""

    reason: str


@dataclass(frozen=True, slots=True)
class Undecided:
    """More members must answer before the node can decide."""

    waits_for: tuple[NodeId, ...]


def founding(
    journal: str,
    own: Founders,
    others: tuple[NodeId, ...],
    heard: Mapping[NodeId, tuple[str, MemberRecord]],
) -> Found | Lost | Undecided:
    """Decides whether a new ``journal`` founds a cluster (I2).

    ``own`` lists the founders that the journal already knows. ``heard`` maps each member that has
    answered to its journal UUID and member record. If ``own`` is empty, the caller must confirm the
    result by querying all members a second time.
    """
    members = {
        node: record
        for node, (_, record) in heard.items()
        if record.state is MemberState.MEMBER and not foreign(own, record.founders)
    }
    for node, record in sorted(members.items()):
        if journal not in record.founders:
            return Lost(f"{node} belongs to a cluster that was founded without this journal")
    if members:
        return Found(members[min(members)].founders)
    if journal in own:
        return Found(own)  # resume a founding that was interrupted after its confirmation

    unused = {node: uuid for node, (uuid, record) in heard.items() if _is_unused(record)}
    missing = tuple(node for node in others if node not in unused)
    if missing or own:
        return Undecided(missing)
    journals = [journal] + [unused[node] for node in others]
    return Found(tuple(sorted(journals)))


def _is_unused(record: MemberRecord) -> bool:
    return record.state is MemberState.NEW and not record.founders
