"""Maintains this node's read replicas: non-voting copies of repositories whose home is in another
region.

A read replica is created like a future voter's copy, and then follows its voters by ordinary
catch-up (R2), triggered by commits and heartbeats. The rebalancer's pass finds the copies that are
missing or no longer wanted.
"""

from collections.abc import Sequence

from cachetools import FIFOCache

from node.cluster.moves.handovers import NotMoved
from node.cluster.moves.incoming_copies import IncomingCopies
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Transfers
from node.common.ports.journal import UnverifiedRow
from node.config import Config
from node.protocol.messages import MakeCopy
from node.protocol.model.ids import RepoId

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
    ) -> None:
        self.uncreated = FIFOCache[RepoId, None](UNCREATED_MAX)
        """Listed repositories that their voters have not created yet.
        Each one is copied when a peer announces it."""
        self._config = config
        self._cluster = cluster
        self._transfers = transfers
        self._replicas = replicas
        self._copies = copies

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
        self._transfers.changed.set()
        return True

    async def copy(self, repository: RepoId) -> None:
        """Makes the first copy. Raises ``NodeError``."""
        # Add the entry first, so that an announcement during the query removes it.
        self.uncreated[repository] = None
        try:
            locations = await self._cluster.locator.find_all((repository,), sizes=True)
            found = locations.get(repository)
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
        state = await self._copies.make(message)
        while state.copying:
            state = await self._copies.make(message)
        if state.missing:
            raise NotMoved(f"{self._config.me}: {state.missing}")
        # Fetch changes made meanwhile.
        await self.compare([UnverifiedRow(repository, state.committed, state.voters, found.exists)])

    async def compare(self, copies: Sequence[UnverifiedRow]) -> bool:
        """Fetches the changes that these copies have missed. Peers announce changes only to the
        copies that they know about. Returns true if at least one voter of every repository
        answered."""
        found = await self._cluster.locator.find_all([each.repository for each in copies])
        for each in copies:
            location = found.get(each.repository)
            if location and location.position.version > each.position.version:
                replica = await self._replicas.get(each.repository)
                replica.catch_up(
                    location.position.version,
                    location.voters.others(self._config.me),
                    location.position,
                )
        return len(found) == len(copies)
