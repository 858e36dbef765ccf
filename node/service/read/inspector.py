"""Describes one repository: the state of its copies, its history and its size."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from node.config import Config
from node.ports.errors import HistorySkipped, ReadUnavailable, TransportError
from node.protocol.messages import History, HistoryEntry, Query, Status
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.replica.parts import ClusterView, Storage
from node.replica.replicas import Replicas
from node.service.read.reads import Reads


@dataclass(frozen=True, slots=True)
class ReplicaView:
    """One node's copy of a repository."""

    node: NodeId
    state: str
    """One of: current, lagging, divergent, in doubt, offline."""
    position: Position | None
    applied: int | None = None


class Inspector:
    """Answers requests about a repository, as opposed to its content. The caller checks rights."""

    def __init__(
        self,
        config: Config,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        reads: Reads,
    ) -> None:
        self._config = config
        self._storage = storage
        self._cluster = cluster
        self._replicas = replicas
        self._reads = reads

    async def replicas(self, name: RepositoryName) -> Sequence[ReplicaView]:
        """Returns the state of every voter's copy, compared with the highest committed version that
        any voter reports. The voters are read once, because a handover may commit while they are
        queried."""
        async with self._reads.limiter.turn(name.key):
            replica = await self._replicas.get(name.key)
            own = replica.status()
            voters = replica.register.voters.nodes
            peers = [node for node in voters if node != self._config.me]
            answers = await asyncio.gather(*(self._status_of(peer, name.key) for peer in peers))
        statuses: dict[NodeId, Status | None] = {
            self._config.me: own,
            **dict(zip(peers, answers, strict=True)),
        }
        known = [status.committed for status in statuses.values() if status is not None]
        top = max(known, key=lambda position: position.version)
        return [_view(node, statuses[node], top) for node in voters]

    async def _status_of(self, peer: NodeId, repository: RepoId) -> Status | None:
        if peer in self._cluster.peers.silent:
            return None
        with suppress(TransportError):
            return await self._cluster.peers.request(peer, Query(repository), timeout_s=1.0)
        return None

    async def history(
        self,
        name: RepositoryName,
        since: int,
        limit: int,
        *,
        earlier: bool = False,
        local: bool = False,
    ) -> Sequence[HistoryEntry]:
        """Returns committed changes.
        Cluster admins may set ``earlier`` to include deleted repositories of the same name.
        With ``local``, no other voter is asked for changes that this node has skipped."""
        replica = await self._replicas.get(name.key)
        if not (replica.has_copy or replica.votes):
            return await self._history_of_voter(name.key, since, limit, earlier)
        since = since if earlier else max(since, replica.register.deleted_at_version)
        try:
            return await self._storage.journal.history(name.key, since, limit)
        except HistorySkipped:
            if local:
                raise
            # This node is still backfilling (K10), which takes long if the history is long.
            with suppress(ReadUnavailable):
                entries = await self._ask_voters(name.key, replica.voters, since, limit)
                if entries:
                    return entries
            raise

    async def _history_of_voter(
        self, repository: RepoId, since: int, limit: int, earlier: bool
    ) -> Sequence[HistoryEntry]:
        """Reads history from a voter.
        Used for requests about several repositories, which cannot be forwarded."""
        found = await self._cluster.locator.find(repository)
        if not earlier:
            since = max(since, found.deleted_at_version)
        return await self._ask_voters(repository, found.voters, since, limit)

    async def _ask_voters(
        self, repository: RepoId, voters: VoterSet, since: int, limit: int
    ) -> Sequence[HistoryEntry]:
        """Returns the page of the first voter that has not skipped these versions."""
        question = History(repository, since, limit, with_packs=False)
        for voter in self._cluster.locator.ranked(repository, voters.others(self._config.me)):
            with suppress(TransportError):
                page = await self._cluster.peers.request(voter, question, timeout_s=2.0)
                if page.entries or page.committed.version <= since:
                    return page.entries
        raise ReadUnavailable("no node that stores this repository is reachable; try again")

    async def size_bytes(self, name: RepositoryName) -> int:
        replica = await self._replicas.get(name.key)
        await replica.write_out()
        folder = replica.applied_register.name or str(name)
        return await self._storage.store.reader.size_bytes(folder)


def _view(node: NodeId, status: Status | None, top: Position) -> ReplicaView:
    """Compares a voter's status with ``top``, the highest committed position."""
    if status is None:
        return ReplicaView(node, "offline", None)
    if status.committed.version == top.version and status.committed != top:
        state = "divergent"
    elif status.set_aside:
        state = "set aside"
    elif status.committed != top or status.applied != top.version:
        state = "lagging"
    elif status.accepted_change and status.accepted_base == status.committed:
        state = "in doubt"
    else:
        state = "current"
    return ReplicaView(node, state, status.committed, status.applied)
