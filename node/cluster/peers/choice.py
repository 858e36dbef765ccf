"""Chooses the node that does a piece of work for the whole cluster.

Every node sorts the same candidates in the same order, skips those that it finds absent, and acts
if it comes first. Nodes may disagree about who is absent, so two of them may act at once. The work
must be safe to repeat.

The order of a job must not change between releases. Otherwise two nodes of a rolling upgrade could
each leave the work to the other.
"""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from hashlib import sha256

from node.cluster.peers.peers import Peers
from node.protocol.model.ids import NodeId, RepoId, digest_of
from node.records.access.records import ACCESS_REPOSITORY

type Order = Callable[[NodeId], str | bytes | tuple[bool, str]]


class Alive(Enum):
    """What a peer must do, so that this node leaves the work to it."""

    VOTES = auto()
    """It takes part in votes. This suits work that writes."""
    ANSWERS_QUERIES = auto()
    """Requests are forwarded to it, even if it does not vote yet."""
    ANSWERS_HEARTBEATS = auto()
    """It may be slow. Nodes disagree least about this, which suits work whose repetition is
    visible."""


def by_name(node: NodeId) -> str:
    return node


def as_preferred_writer(repository: RepoId) -> Order:
    """The first node is the one whose proposals do not wait for others (C7)."""
    return lambda node: digest_of(repository, node)


def as_forwarded(repository: RepoId) -> Callable[[NodeId], bytes]:
    """The first node is the one to which the repository's pushes are forwarded."""
    return lambda node: sha256(f"{node} {repository}".encode()).digest()


_AS_WRITER_OF_RECORDS = as_preferred_writer(ACCESS_REPOSITORY.key)


def acting_order(
    peers: Peers,
    order: Order = _AS_WRITER_OF_RECORDS,
    among: Iterable[NodeId] | None = None,
    alive: Alive = Alive.VOTES,
) -> list[NodeId]:
    """Returns the live candidates, beginning with the one that acts. By default, all nodes are
    candidates. This node never finds itself absent."""
    match alive:
        case Alive.VOTES:
            absent = peers.suspected
        case Alive.ANSWERS_QUERIES:
            absent = peers.silent
        case Alive.ANSWERS_HEARTBEATS:
            absent = peers.heartbeats.unanswering
    live = {peers.nodes.me, *(peers.others - absent)}
    return sorted(live if among is None else live.intersection(among), key=order)


def is_chosen(
    peers: Peers,
    order: Order = _AS_WRITER_OF_RECORDS,
    among: Iterable[NodeId] | None = None,
    alive: Alive = Alive.VOTES,
) -> bool:
    """Whether this node comes first in ``acting_order``."""
    return acting_order(peers, order, among, alive)[:1] == [peers.nodes.me]
