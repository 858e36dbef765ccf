"""In-process clusters at level 1."""

from contextlib import asynccontextmanager

from node.protocol.levels import INITIAL, UNAWARE
from tests.support.in_process.runtime import C, InProcessCluster


@asynccontextmanager
async def at_level_1(*, upgraded=True, **settings):
    """Yields a cluster that starts at level 1, because node C supports no higher level.
    ``upgraded`` then lifts C's limit."""
    cluster = InProcessCluster(**settings)
    cluster[C].journal.levels.current = UNAWARE
    async with cluster:
        if upgraded:
            cluster[C].journal.levels.current = INITIAL
        yield cluster
