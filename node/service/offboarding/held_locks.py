"""Finds the Git LFS locks of accounts in all repositories.
Locks are stored with their repositories, so every node is asked."""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from node.cluster.replica.parts import ClusterView
from node.common.ports.errors import TransportError
from node.common.ports.journal import Journal
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.lfs import Lock
from node.protocol.queries import LOCKS_PAGE_MAX, LockPage, LockQuery

QUERY_TIMEOUT_S = 3.0


class HeldLocks(NamedTuple):
    locks: Sequence[tuple[RepoId, Lock]]
    more: bool
    unasked: Sequence[NodeId]
    """The nodes that have not answered, if they may store repositories that this node lacks."""


async def held_locks(journal: Journal, cluster: ClusterView, query: LockQuery) -> HeldLocks:
    """Returns the next locks, in the order of their repositories' IDs and their paths.
    They may be in deleted repositories."""
    peers = cluster.peers
    nodes = cluster.nodes

    async def ask(peer: NodeId) -> LockPage | None:
        if peer in peers.silent:
            return None
        try:
            return await peers.request(peer, query, timeout_s=QUERY_TIMEOUT_S)
        except TransportError:
            return None

    others = sorted(peers.others)
    pages = dict(zip(others, await asyncio.gather(*map(ask, others)), strict=True))
    everything = [
        *await journal.locks(query),
        *(each for page in pages.values() if page for each in page.locks),
    ]
    found = sorted(dict.fromkeys(everything), key=lambda each: (each[0], each[1].path))
    unasked = (
        []
        if nodes.copies >= len(nodes.members)
        else [peer for peer, page in pages.items() if page is None]
    )
    return HeldLocks(found[:LOCKS_PAGE_MAX], len(found) >= LOCKS_PAGE_MAX, unasked)
