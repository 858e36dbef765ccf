"""Checks that every pack which the journal counts as stored is on disk, before the rejoin mark is removed (R4.4).

``rm -rf data`` takes a while. The node notices that its journal is missing and rejoins, while ``rm`` goes on to remove what was
learned. Without this check the node would count as a copy until the next scrub, hours later.
"""

import asyncio

import structlog

from node.ports.errors import JournalDamaged, WrongKind
from node.protocol.model.ids import RepoId
from node.replica.context import Context
from node.replica.replay import set_aside

KEYS_PAGE = 256
AGAIN_S = 1.0
"""The pause before the next round, since whatever removed the files may still be running."""

log = structlog.get_logger()


async def check_packs(context: Context) -> None:
    """Sets aside each replica that lacks a pack, until a round finds none. The scrub repairs them as soon as the node is a
    member. Raises ``StorageError``."""
    found: set[RepoId] = set()
    while await _round(context, found):  # noqa: ASYNC110  (no event signals a removed file)
        await asyncio.sleep(AGAIN_S)


async def report_missing_packs(context: Context) -> None:
    """Reports missing packs on a node that already serves its replicas, so that they are repaired while in service."""
    after = ""
    while page := await context.journal.integrity.keys(after, KEYS_PAGE):
        for repository in page:
            if lack := await _lack(context, repository):
                context.damage_signs.add((await context.journal.load(repository, context.nodes.founders)).register, lack)
        after = page[-1]


async def _round(context: Context, found: set[RepoId]) -> bool:
    before, after = len(found), ""
    while page := await context.journal.integrity.keys(after, KEYS_PAGE):
        for repository in page:
            if repository in found or context.fence.unrestored(repository):
                continue
            if lack := await _lack(context, repository):
                log.error("files went during the rejoin", repository=repository, error=lack)
                await set_aside(context.journal, repository, lack)
                found.add(repository)
        after = page[-1]
    return len(found) > before


async def _lack(context: Context, repository: RepoId) -> str:
    try:
        loaded = await context.journal.load(repository, context.config.voters)
        register = loaded.register
        if loaded.aside or not register.exists or loaded.synced < register.position.version:
            return ""  # the scrub or the replica already handles this
        absent = await context.store.checker.verify_presence(register.name, register.needs(0).packs)
    except (JournalDamaged, WrongKind) as error:
        return str(error)
    return absent[0].detail if absent else ""
