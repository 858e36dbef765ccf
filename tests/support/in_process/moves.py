"""A four-node cluster with three copies per repository, for tests that move a repository."""

from collections import Counter

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import NodeId
from node.service.cluster.nodes import NodeUpdate
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.insides import rows
from tests.support.in_process.runtime import NAME, A, InProcessCluster
from tests.support.waiting import until

LARGE = b"x" * 600_000


def node_ids(count):
    return tuple(NodeId(f"node-{number}") for number in range(1, count + 1))


class Placed(InProcessCluster):
    """``first``, ``second`` and ``leaver`` are the repository's voters.
    ``first`` runs the move, and ``spare`` has no copy."""

    def __init__(self, count=4, **settings):
        super().__init__(node_ids(count), **{"replicas": 3, **settings})

    async def __aenter__(self):
        await super().__aenter__()
        await self.wait_for(
            lambda: all(self[node].runtime.cluster.catalog.complete for node in self.nodes)
        )
        assert (await self.create()).kind is OutcomeKind.COMMITTED
        voters = self[A].runtime.cluster.locator.ranked(NAME.key, self.voters().nodes)
        self.first, self.second, self.leaver, self.spare, *_ = (
            *voters,
            *sorted(set(self.nodes) - set(voters)),
            None,
        )
        assert (await self.push(self.first, 1, content=LARGE)).kind is OutcomeKind.COMMITTED
        return self

    def voters(self, name=NAME, on=None):
        """Returns the newest voter set found in any node's journal.
        ``on`` limits the search to the given nodes."""
        found = [rows(self[node].journal).get(name.key) for node in on or self.nodes]
        sets = [row.register.voters for row in found if row and row.register]
        return (
            max(sets, key=lambda each: each.number)
            if sets
            else self[A].runtime.cluster.catalog.get(name.key).voters
        )

    def holders(self, name=NAME):
        return {
            node
            for node, box in self.boxes.items()
            if box.up and str(name) in box.store.repositories
        }

    def progress(self, node):
        return self[node].runtime.activity.transfers.progress

    def lose(self, which):
        """Drops a message if ``which(sender, to, message)`` is true.
        Returns a counter of dropped messages by kind."""
        lost = Counter()

        def rule(sender, to, message):
            if not which(sender, to, message):
                return LATENCY_S
            lost[type(message).__name__] += 1
            return None

        self.network.rule = rule
        return lost

    def heal(self):
        self.lose(lambda *_: False)

    async def wait_for(self, claim, timeout_s=200.0):
        await until(claim, timeout_s, 0.05)

    async def begin_move(self):
        await self.drain(self.leaver, self.first)

    async def moved(self, name=NAME):
        await self.wait_for(lambda: self.holders(name) == {self.first, self.second, self.spare})

    async def move_back(self):
        await self[self.first].service.nodes.update(
            "operator", self.leaver, NodeUpdate(draining=False)
        )


async def hand_over(cluster):
    """Replaces ``leaver`` with ``spare``, and prevents the rebalancers from undoing the move."""
    old = cluster.voters()
    runtime = cluster[cluster.first].runtime
    nodes = (cluster.first, cluster.second, cluster.spare)
    for box in cluster.boxes.values():
        place = box.runtime.nodes.place
        box.runtime.nodes.place = lambda key, place=place: nodes if key == NAME.key else place(key)
    await runtime.placement.rebalancer.handovers.hand_over(
        NAME.key, old, old.successor(nodes, runtime.nodes.version)
    )
