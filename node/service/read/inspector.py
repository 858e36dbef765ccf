"""Describes one repository: the state of its copies, its history and its size."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from node.cluster.peers.fan_out import ask_peers
from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.history import HistoryReader
from node.cluster.replica.parts import ClusterView, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.stamps import Stamp
from node.common.ports.errors import RepositoryAbsent
from node.config import Config
from node.protocol.messages import HistoryEntry, Query, Status
from node.protocol.model.ids import NodeId, Position
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Reads

QUERY_TIMEOUT_S = 1.0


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
        read_repair: ReadRepair,
    ) -> None:
        self._config = config
        self._storage = storage
        self._cluster = cluster
        self._replicas = replicas
        self._reads = reads
        self._read_repair = read_repair
        self._history = HistoryReader(storage.journal, cluster.peers)

    async def replicas(self, name: RepositoryName) -> Sequence[ReplicaView]:
        """Returns the state of every voter's copy, compared with the highest committed version that
        any voter reports. The voters are read once, because a handover may commit while they are
        queried."""
        async with self._reads.limiter.turn(name.key):
            replica = await self._replicas.get(name.key)
            own = replica.status()
            voters = replica.register.voters.nodes
            replies = await ask_peers(
                self._cluster.peers, Query(name.key), timeout_s=QUERY_TIMEOUT_S, among=voters
            )
        statuses = {self._config.me: own, **replies.by_node}
        known = [status.committed for status in statuses.values()]
        top = max(known, key=lambda position: position.version)
        return [_view(node, statuses.get(node), top) for node in voters]

    async def history(
        self,
        name: RepositoryName,
        since: int,
        limit: int,
        *,
        earlier: bool = False,
        local: bool = False,
    ) -> Sequence[HistoryEntry]:
        """Returns the next committed changes, and none only if there are none.
        Cluster admins may set ``earlier`` to include deleted repositories of the same name.
        With ``local``, no other voter is asked for changes that this node has skipped."""
        replica = await self._replicas.get(name.key)
        is_listed = self._cluster.catalog.lists.get(name.key) is not None
        is_here = replica.has_copy or (replica.votes and (local or not is_listed))
        # A request about several repositories cannot be forwarded, so this node may have no copy.
        found = replica.register if is_here else await self._cluster.locator.find(name.key)
        if not earlier:
            since = max(since, found.deleted_at_version)
        if local and is_here:
            return await self._storage.journal.history(name.key, since, limit)
        last = min(since + limit, found.position.version)
        return await self._history.page(name.key, found.voters, range(since + 1, last + 1))

    async def stamp_after(self, name: RepositoryName, since: int) -> Stamp | None:
        """Describes the first change that ``history`` would return."""
        replica = await self._replicas.get(name.key)
        version = max(since, replica.register.deleted_at_version) + 1
        is_usable = replica.has_copy and not replica.aside
        if is_usable and (stamp := replica.stamps.get(version)):
            return stamp
        for entry in await self.history(name, since, 1):
            if is_usable:
                replica.stamps.add(entry.change)
            return Stamp.of(entry.change)
        return None

    async def size_bytes(self, name: RepositoryName) -> int:
        """Returns the size on this disk, after repairing a lost folder. Raises ``ReadRefused``."""
        replica = await self._replicas.get(name.key)
        await replica.write_out()
        folder = replica.applied_register.name or str(name)
        with suppress(RepositoryAbsent):
            return await self._storage.store.reader.size_bytes(folder)
        if replica.applied_register.exists:
            await self._read_repair.ensure_intact(replica.applied_register)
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
