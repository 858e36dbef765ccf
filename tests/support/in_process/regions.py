"""An in-process cluster with three nodes in the home region and two in another.
Tests can cut the link between regions."""

from node.protocol.consensus.outcome import OutcomeKind
from node.service.cluster.nodes import PlacementUpdate
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.moves import Placed
from tests.support.in_process.runtime import NAME, A


class Regions(Placed):
    """``first``, ``second`` and ``leaver`` vote in ``us``.
    ``replica`` (a read replica) and ``neighbor`` are in ``eu``."""

    def __init__(self, far=2, round_trip_s=0.08, **settings):
        super().__init__(3, **settings)
        self._count = far
        self.round_trip_s = round_trip_s
        self.far = []
        self.linked = True

    async def __aenter__(self):
        await super().__aenter__()
        self.network.rule = self._delay_s
        await self.place(home="us")
        for _ in range(self._count):
            self.far.append(await self.add_node(region="eu"))
        await self.wait_for(lambda: not self[A].runtime.nodes.current.former_replicas)
        await self.rebalanced()
        self.replica, self.neighbor, *_ = (
            *sorted(self.far, key=lambda node: node not in self.read_replicas()),
            None,
        )
        return self

    def _delay_s(self, sender, to, message):
        if (sender in self.far) == (to in self.far):
            return LATENCY_S
        return self.round_trip_s / 2 if self.linked else None

    def read_replicas(self, name=NAME):
        return self[A].runtime.cluster.catalog.read_replicas(name.key)

    async def place(self, **update):
        await self[A].service.nodes.set_placement("operator", PlacementUpdate(**update))

    async def advance(self, new, name=NAME):
        """Pushes in the home region, moving the branch from ``new - 1`` to ``new``."""
        assert (await self.push(self.first, new, new - 1, name=name)).kind is OutcomeKind.COMMITTED
