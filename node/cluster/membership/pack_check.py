"""Checks, before the rejoin flag is removed, that all packs recorded in the journal are really on
disk (R4.4).

``rm -rf data`` takes a while. The node notices that its journal is missing and rejoins, while
``rm`` goes on to remove the newly learned data. Without this check the node would count as a copy
until the next scrub, hours later.
"""

import asyncio

import structlog

from node.cluster.peers.nodes import Nodes
from node.cluster.replica.parts import Storage
from node.cluster.replica.replay import set_aside
from node.common.ports.errors import JournalDamaged, WrongKind
from node.config import Config
from node.protocol.model.ids import RepoId

KEYS_PAGE = 256
AGAIN_S = 1.0
"""The pause before checking again. The process that removed the files may still be running."""

log = structlog.get_logger()


async def check_packs(config: Config, storage: Storage) -> None:
    """Sets aside each replica that lacks a pack, and repeats until no more such replicas are found.
    The scrub repairs these replicas as soon as the node is a member. Raises ``StorageError``."""
    found: set[RepoId] = set()
    while await _round(config, storage, found):  # noqa: ASYNC110  (no event signals a removed file)
        await asyncio.sleep(AGAIN_S)


async def report_missing_packs(config: Config, storage: Storage, nodes: Nodes) -> None:
    """Reports missing packs on a node that is already in service.
    The affected replicas stay in use during the repair."""
    after = ""
    while page := await storage.journal.integrity.keys(after, KEYS_PAGE):
        for repository in page:
            lack = await _lack(config, storage, repository)
            if lack:
                loaded = await storage.journal.load(repository, nodes.founders)
                storage.damage_signs.add(loaded.register, lack)
        after = page[-1]


async def _round(config: Config, storage: Storage, found: set[RepoId]) -> bool:
    before = len(found)
    after = ""
    while page := await storage.journal.integrity.keys(after, KEYS_PAGE):
        for repository in page:
            if repository in found or storage.fence.unrestored(repository):
                continue
            lack = await _lack(config, storage, repository)
            if lack:
                log.error("files went during the rejoin", repository=repository, error=lack)
                await set_aside(storage.journal, repository, lack)
                found.add(repository)
        after = page[-1]
    return len(found) > before


async def _lack(config: Config, storage: Storage, repository: RepoId) -> str:
    try:
        loaded = await storage.journal.load(repository, config.voters)
        register = loaded.register
        if loaded.aside or not register.exists or loaded.synced < register.position.version:
            return ""  # the scrub or the replica will handle any missing packs
        absent = await storage.store.checker.verify_presence(register.name, register.needs(0).packs)
    except (JournalDamaged, WrongKind) as error:
        return str(error)
    return absent[0].detail if absent else ""
