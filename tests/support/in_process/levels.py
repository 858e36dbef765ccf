"""In-process clusters at the level of the previous release."""

from contextlib import asynccontextmanager

from node.protocol.levels import INITIAL, LOWEST, Levels
from tests.support.in_process.runtime import C, InProcessCluster

PREVIOUS = Levels(LOWEST)
"""The levels of a node that runs the previous release."""


@asynccontextmanager
async def unfinalized(*, upgraded=True, **settings):
    """Yields a cluster that has its lists, and is at the lowest level.
    Unless it is ``upgraded``, node C supports no higher one."""
    async with InProcessCluster(**settings) as cluster:
        await lower_level(cluster, upgraded=upgraded)
        yield cluster


async def lower_level(cluster, *, upgraded=True):
    """Restarts all nodes at the lowest level."""
    for box in cluster.boxes.values():
        await box.release().stop()
        cluster.network.down.add(box.node)
        box.journal.crash()
        box.journal.levels.current = INITIAL if upgraded or box.node != C else PREVIOUS
    for box in cluster.boxes.values():
        await box.start()
    await cluster.settle(1)
