"""Maintains this node's read replicas: non-voting copies of repositories whose home is in another
region.

A read replica is created like a future voter's copy, and then follows its voters by ordinary
catch-up (R2), triggered by commits and heartbeats. The rebalancer's pass finds the copies that are
missing or no longer wanted.
"""

from collections.abc import Sequence

from cachetools import FIFOCache

from node.cluster.moves.handovers import NotMoved
from node.cluster.moves.incoming_copies import IncomingCopies, is_small_copy
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Transfers
from node.common.combiner import Combiner
from node.common.ports.journal import UnverifiedRow
from node.common.tasks import Tasks
from node.config import Config
from node.protocol.messages import MakeCopy
from node.protocol.model.ids import Position, RepoId
from node.protocol.queries import LOCATIONS_MAX, Location

UNCREATED_MAX = 16_384


class ReadReplicas:
    """Creates this node's read replicas, and keeps them up to date."""

    def __init__(
        self,
        config: Config,
        cluster: ClusterView,
        transfers: Transfers,
        replicas: Replicas,
        copies: IncomingCopies,
        tasks: Tasks,
    ) -> None:
        self.uncreated = FIFOCache[RepoId, None](UNCREATED_MAX)
        """Listed repositories that their voters have not created yet.
        Each one is copied when a peer announces it."""
        self.large = FIFOCache[RepoId, None](UNCREATED_MAX)
        """The missing copies that have turned out to be too large for a batch."""
        self._config = config
        self._cluster = cluster
        self._transfers = transfers
        self._replicas = replicas
        self._copies = copies
        self._lookups = Combiner(self._locate, LOCATIONS_MAX, tasks)

    def defers(self, replica: ReplicaHost) -> bool:
        """Whether to leave the first copy of an announced repository to the rebalancer, which
        rate-limits such copies."""
        if (
            replica.voter.abstains is None
            or replica.has_copy
            or not self._cluster.catalog.keeps_read_replica(replica.repository)
        ):
            return False
        self.uncreated.pop(replica.repository, None)
        self._transfers.reconsider(replica.repository)
        return True

    async def copy(self, repository: RepoId, *, only_small: bool) -> None:
        """Makes the first copy. With ``only_small``, a large repository is only added to ``large``.
        Raises ``NodeError``."""
        # Add the entry first, so that an announcement during the query removes it.
        self.uncreated[repository] = None
        try:
            found = await self._lookups.submit(None, repository)
            if found is None:
                raise NotMoved("cannot copy the repository: none of its voters answers")
        except BaseException:
            self.uncreated.pop(repository, None)
            raise
        if not found.position.version:
            return
        self.uncreated.pop(repository, None)
        holders = tuple(
            self._cluster.locator.ranked(repository, found.voters.others(self._config.me))
        )
        message = MakeCopy(repository, found.position, holders, found.size_bytes, urgent=False)
        if only_small and not is_small_copy(message):
            self.large[repository] = None
            return
        state = await self._copies.make(message)
        while state.copying:
            state = await self._copies.make(message)
        if state.missing:
            raise NotMoved(f"{self._config.me}: {state.missing}")
        self.large.pop(repository, None)
        # Fetch changes made meanwhile.
        found = await self._lookups.submit(None, repository)
        await self._follow(repository, state.committed, found)

    async def _locate(self, _: None, repositories: Sequence[RepoId]) -> list[Location | None]:
        found = await self._cluster.locator.find_all(repositories, sizes=True)
        return [found.get(repository) for repository in repositories]

    async def compare(self, copies: Sequence[UnverifiedRow]) -> bool:
        """Fetches the changes that these copies have missed. Peers announce changes only to the
        copies that they know about. Returns true if at least one voter of every repository
        answered."""
        found = await self._cluster.locator.find_all([each.repository for each in copies])
        for each in copies:
            await self._follow(each.repository, each.position, found.get(each.repository))
        return len(found) == len(copies)

    async def _follow(self, repository: RepoId, here: Position, location: Location | None) -> None:
        if location and location.position.version > here.version:
            replica = await self._replicas.get(repository)
            holders = location.voters.others(self._config.me)
            replica.catch_up(location.position.version, holders, location.position)
