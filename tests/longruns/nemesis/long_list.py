"""Adds many entries to the list of repositories before a run, so that the faults meet a long list
on disk (N7).

The added entries are all former names of one repository. Real repositories would each have voters,
so every membership change would need thousands of handovers. That would take up the whole run.
"""

import asyncio
import time

from node.config import Config
from node.protocol.model.ids import Position
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.journal.journal import SqliteJournal
from tests.longruns.nemesis.faulty_cluster import PATIENCE_S, FaultyCluster
from tests.longruns.nemesis.members import unfinished_moves
from tests.support.cluster.idle_repositories import SEED, list_idlers

IDLE_NAMES = 5100
BUILT = '"list index built"'
QUIET_S = 2.0


async def lengthen_list(cluster: FaultyCluster) -> None:
    """Writes the entries into the journals of the stopped nodes, and starts the nodes again."""
    await cluster.insist("POST", "/repos", {"repo_id": "idle/first"}, (201, 409))
    # Makes ``SEED`` a former name; ``list_idlers`` uses its entry as a template.
    for name in (SEED, "idle/last"):
        await cluster.insist("POST", "/repos/idle/first/rename", {"to": name})
    moving = await unfinished_moves(cluster)
    assert not moving, moving
    configs = [Config.from_file(cluster.nodes[number].place.config) for number in cluster.members]
    give_up_at = time.monotonic() + PATIENCE_S
    while not await _stopped_alike(cluster, configs):
        assert time.monotonic() < give_up_at, "the nodes do not reach the same version of the list"
        await cluster.restart(*cluster.members)
    for config in configs:
        await list_idlers(config, range(IDLE_NAMES))
    await cluster.restart(*cluster.members)
    # A real commit certifies the added entries.
    await cluster.insist("POST", "/repos/idle/first/rename", {"to": "idle/first"})


async def _stopped_alike(cluster: FaultyCluster, configs: list[Config]) -> bool:
    """Stops all nodes, and returns whether their repository lists match.
    Appending to unequal lists would make them diverge."""
    for number in cluster.members:
        await cluster.get(number, "/-/trash")  # makes the node fetch the newest list
    await asyncio.sleep(QUIET_S)
    await asyncio.gather(*map(cluster.stop, cluster.members))
    return len({await _position(config) for config in configs}) == 1


async def _position(config: Config) -> Position:
    journal = SqliteJournal.open(config.data_dir, node=config.me, cluster=config.cluster)
    try:
        return (await journal.load(ACCESS_REPOSITORY.key, config.voters)).register.position
    finally:
        await journal.close()
