"""A fault in which a node misses two pushes, and gets a rollback before it hears from its peers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from tests.longruns.nemesis.faults import Kind, Scene
from tests.longruns.nemesis.proxy import BROKER, Way
from tests.longruns.nemesis.team import Team

LAG = "lag"
LATE_S = (0.7, 1.3)
"""How late the peers answer. After a longer silence, the node would know that it has no quorum."""


def lag_kind(team: Team) -> Kind:
    return Kind(LAG, "nodes", partial(_lag, team), times=4)


async def _lag(team: Team, scene: Scene) -> int:
    cluster = scene.cluster
    number = scene.node()
    name = cluster.nodes[number].name
    links = cluster.network.between(name, *cluster.network.nodes, BROKER)

    async def mend_late() -> None:
        await scene.hold(*LATE_S)
        for link in links:
            link.mend()

    @asynccontextmanager
    async def lagging() -> AsyncIterator[None]:
        cluster.pause(number)  # A running node would notice the cut.
        for link in links:
            link.cut(*Way)
        try:
            yield
        finally:
            cluster.resume(number)
        tasks.create_task(mend_late())

    async with cluster.fault_groups["wires"], asyncio.TaskGroup() as tasks:
        return int(await team.roll_back(number, lagging))
