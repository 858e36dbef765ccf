"""The list of nodes: one record in ``gitquorum/access``, so that every change is checked against
the whole list."""

from collections.abc import Mapping
from typing import Literal

import msgspec
from msgspec.structs import replace

from node.protocol.model.ids import NodeId
from node.protocol.model.names import check_node_id
from node.records.access.records import RecordRefused

NODES_KEY = "nodes"
LIST_BYTES_MAX = 60 * 1024
"""Enough for about 300 nodes, including removed ones. The list has to fit into a heartbeat."""

UNNAMED_HOME = "home"

NodeRecordState = Literal["joining", "active", "draining", "gone", "removed"]
"""Repositories are placed on active nodes only.
A removed node stays listed, because old certificates need its keys."""


class NodeRecord(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    url: str
    public_keys: tuple[str, ...] = ()
    retired_keys: tuple[str, ...] = ()
    state: NodeRecordState = "active"
    zone: str = ""
    weight: float = 1.0
    region: str = ""
    """The node's region. Empty means the cluster's home region."""
    former_urls: tuple[str, ...] = ()
    """The node's previous addresses.
    If the ``members`` setting contains one of them, ``url`` overrides the setting."""

    def address(self, configured: str | None) -> str:
        return self.url if configured is None or configured in self.former_urls else configured


class Invitation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Permission for one machine to join, once."""

    record: NodeRecord
    """The future node's record. It has no key, because the machine generates its own."""
    public_key: str
    """The invitation's public key.
    The private key is part of the invitation text printed by ``node add``."""
    expires_at_s: int


class NodeList(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The nodes of a cluster, and how many of them store each repository."""

    version: int
    """Increases with each change.
    Version 0 is never stored: it is built from the ``members`` setting."""
    nodes: Mapping[NodeId, NodeRecord]
    founders: tuple[NodeId, ...]
    """The first voters of ``gitquorum/access``, and of every repository that is older than the
    list."""
    replicas: int | None = None
    """The number of voters per repository. ``None`` means all active nodes."""
    invitations: Mapping[NodeId, Invitation] = {}
    home: str = UNNAMED_HOME
    """The region whose nodes vote on ``gitquorum/access``, and on every repository that has no home
    region of its own."""
    read_replicas: int = 1
    """How many nodes of each other region keep a copy of a repository."""
    former_replicas: Mapping[str, int] = {}
    """For each region whose repositories are getting further voters, how few they may still have.
    A repository gets none while most of its present voters are down."""

    def __post_init__(self) -> None:
        for node in (*self.nodes, *self.invitations):
            check_node_id(node)
        if not self.founders or not self.nodes.keys() >= set(self.founders):
            raise ValueError("the list of nodes must include all founding members")

    @property
    def grown(self) -> bool:
        return len(self.nodes) > len(self.founders)

    def supersedes(self, other: NodeList) -> bool:
        """Whether this node list is newer than ``other`` (I5).

        The higher version wins unless it lacks an admitted node, because a rolled-back founder may
        have edited an old list.
        """
        return not other.has_admitted_more(self) and (
            self.version > other.version or self.has_admitted_more(other)
        )

    def with_new_keys_of(self, other: NodeList) -> NodeList:
        """Takes over the replaced keys and the removals of ``other``, so that no list brings a
        retired key back (I8). The version grows in that case, so that heartbeats spread the
        result."""
        replaced = {}
        for node, record in self.nodes.items():
            newer = other.nodes.get(node)
            if not (newer and newer.public_keys and record.public_keys):
                continue
            is_retired = set(record.public_keys) <= set(newer.retired_keys)
            if is_retired and set(newer.public_keys).isdisjoint(record.retired_keys):
                replaced[node] = replace(
                    record, public_keys=newer.public_keys, retired_keys=newer.retired_keys
                )
        replaced |= {
            node: other.nodes[node]
            for node in other.having("removed")
            if node in self.admitted - {*self.having("removed")}
        }
        if not replaced:
            return self
        return replace(self, version=self.version + 1, nodes={**self.nodes, **replaced})

    def has_admitted_more(self, other: NodeList) -> bool:
        """Whether this list has an admitted node that ``other`` lacks.
        Admitted nodes are never dropped from a list."""
        return not self.admitted <= other.nodes.keys()

    @property
    def admitted(self) -> frozenset[NodeId]:
        return frozenset(node for node, record in self.nodes.items() if record.state != "joining")

    def having(self, *states: NodeRecordState) -> tuple[NodeId, ...]:
        """The nodes in these states, sorted."""
        return tuple(sorted(node for node, record in self.nodes.items() if record.state in states))

    def region_of(self, node: NodeId) -> str:
        record = self.nodes.get(node)
        return (record and record.region) or self.home

    def within(self, region: str, *states: NodeRecordState) -> tuple[NodeId, ...]:
        """Like ``having``, but limited to one region."""
        return tuple(node for node in self.having(*states) if self.region_of(node) == region)

    def wanted_voters(self, region: str) -> int:
        """How many voters placement gives a repository of this region.
        The home region stands in for a region without an active node."""
        active = len(self.within(region, "active") or self.within(self.home, "active"))
        return min(self.replicas or active, active)

    def fewest_voters(self, region: str) -> int:
        """How few voters a repository of this region may have at present."""
        wanted = self.wanted_voters(region)
        return min(wanted, self.former_replicas.get(region, wanted))


def encode_nodes(nodes: NodeList) -> bytes:
    return msgspec.json.encode(nodes, order="deterministic")


def decode_nodes(blob: bytes) -> NodeList:
    """Raises ``RecordRefused``."""
    try:
        return msgspec.json.decode(blob, type=NodeList)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise RecordRefused(f"cannot read the list of nodes: {error}") from error
