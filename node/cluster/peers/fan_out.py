"""Asks several nodes at once, and tells whether the answer is whole.

A node that fails, times out or is skipped is *missing*. That is never an error here. The caller
decides what it needs: every node (``Replies.missing`` is empty), or a majority of the voters of
every repository (``covers_every_repository``). A read of one repository uses ``majority.py``
instead, which asks no more voters than it needs.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.peers import Peers
from node.common.ports.errors import NodeError
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.wire import DirectRequest


@dataclass(frozen=True, slots=True)
class Replies[T]:
    by_node: dict[NodeId, T]
    """In the order in which the nodes were asked."""
    missing: frozenset[NodeId]


async def ask_peers[T](
    peers: Peers,
    question: DirectRequest[T],
    *,
    timeout_s: float,
    among: Iterable[NodeId] | None = None,
    skipped: Collection[NodeId] | None = None,
    limit_s: float | None = None,
) -> Replies[T]:
    """Sends one question to all peers, or to those ``among`` some nodes.
    Unless ``skipped`` is given, the silent peers are skipped."""
    return await ask_each(
        sorted(peers.others if among is None else peers.others.intersection(among)),
        lambda peer: peers.request(peer, question, timeout_s=timeout_s),
        skipped=peers.silent if skipped is None else skipped,
        limit_s=limit_s,
    )


async def ask_each[T](
    nodes: Iterable[NodeId],
    ask: Callable[[NodeId], Awaitable[T | None]],
    *,
    skipped: Collection[NodeId] = (),
    suffice: Callable[[Mapping[NodeId, T]], bool] = lambda _: False,
    patience_s: float = 0.0,
    limit_s: float | None = None,
) -> Replies[T]:
    """Calls ``ask`` for each node. A node is missing if that returns ``None``, or raises
    ``NodeError`` or ``TimeoutError``.

    The remaining calls are cancelled after ``limit_s``, or when ``patience_s`` has passed and the
    replies so far ``suffice``.
    """
    wanted = list(nodes)
    replies: dict[NodeId, T] = {}

    async def collect(node: NodeId) -> None:
        with suppress(NodeError, TimeoutError):
            reply = await ask(node)
            if reply is not None:
                replies[node] = reply

    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s), asyncio.TaskGroup() as group:
            running = {group.create_task(collect(node)) for node in wanted if node not in skipped}
            if running and patience_s:
                _, running = await asyncio.wait(running, timeout=patience_s)
            while running and not suffice(replies):
                _, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            for task in running:
                task.cancel()
    by_node = {node: replies[node] for node in wanted if node in replies}
    return Replies(by_node, frozenset(wanted).difference(replies))


def covers_every_repository(peers: Peers, missing: Collection[NodeId]) -> bool:
    """Whether every acknowledged write is on a node that is not ``missing``. A majority of a
    repository's voters has each such write, so the missing nodes must not be able to form one."""
    if any(_was_moving(peers, node) for node in missing):
        return False
    return not peers.nodes.may_hold_majority(missing)


async def possible_voters(peers: Peers, catalog: Catalog, nodes: Collection[NodeId]) -> set[NodeId]:
    """Omits the nodes that keep only read replicas. A repository or an outpost whose home is not
    the cluster's has its first voters in its own region."""
    region_of = peers.nodes.region_of
    voting = {peers.nodes.home}
    for node, pong in peers.pongs.items():
        if pong.progress and pong.progress.voting:
            voting.add(region_of(node))

    def adds_region(voters: VoterSet) -> bool:
        return not voting.issuperset(map(region_of, voters.nodes))

    if not voting.issuperset(map(region_of, nodes)):
        async for voters, _ in catalog.by_first_voters(adds_region):
            voting.update(map(region_of, voters.nodes))
    return {node for node in nodes if region_of(node) in voting}


def _was_moving(peers: Peers, node: NodeId) -> bool:
    """A node that was still handing out copies may have repositories with fewer voters than
    placement wants."""
    pong = peers.pongs.get(node)
    return bool(pong and pong.progress and pong.progress.incoming)
