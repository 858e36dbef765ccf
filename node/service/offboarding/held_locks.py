"""Finds the Git LFS locks of accounts in all repositories.
Locks are stored with their repositories, so every node is asked."""

from collections.abc import Sequence
from typing import NamedTuple

from node.cluster.peers.fan_out import ask_peers
from node.cluster.replica.parts import ClusterView
from node.common.ports.journal import Journal
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.lfs import Lock
from node.protocol.queries import LOCKS_PAGE_MAX, LockQuery

QUERY_TIMEOUT_S = 3.0


class HeldLocks(NamedTuple):
    locks: Sequence[tuple[RepoId, Lock]]
    more: bool
    unasked: Sequence[NodeId]
    """The nodes that have not answered, if they may store repositories that this node lacks."""


async def held_locks(journal: Journal, cluster: ClusterView, query: LockQuery) -> HeldLocks:
    """Returns the next locks, in the order of their repositories' IDs and their paths.
    They may be in deleted repositories."""
    replies = await ask_peers(cluster.peers, query, timeout_s=QUERY_TIMEOUT_S)
    everything = [
        *await journal.locks(query),
        *(each for page in replies.by_node.values() for each in page.locks),
    ]
    found = sorted(dict.fromkeys(everything), key=lambda each: (each[0], each[1].path))
    has_every_repository = cluster.nodes.copies >= len(cluster.nodes.members)
    unasked = [] if has_every_repository else sorted(replies.missing)
    return HeldLocks(found[:LOCKS_PAGE_MAX], len(found) >= LOCKS_PAGE_MAX, unasked)
