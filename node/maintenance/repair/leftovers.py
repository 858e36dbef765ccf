"""The scrub's scan of all folders. It finds leftovers that startup misses, because nothing in the journal points to them.

Unfinished files of an earlier process are removed. A folder that belongs to no repository is moved aside and kept: a crash
never leaves one, so a person must have put it there.
"""

from contextlib import aclosing, suppress

import structlog

from node.ports.errors import JournalDamaged, PermissionDenied, RepositoryAbsent, WrongKind
from node.protocol.model.names import RepositoryName, level_of_name
from node.replica.context import Context
from node.replica.registry import Registry
from node.replica.replay import keep_aside, orphaned

log = structlog.get_logger()


async def scan_folders(context: Context, registry: Registry) -> None:
    """Raises ``StorageError``; ``NotAMember`` if the node begins to rejoin."""
    async with aclosing(context.store.cleanup.folders()) as names:
        async for name in names:
            with suppress(JournalDamaged, WrongKind, PermissionDenied):  # the scrub reports these; the next pass tries again
                await _scan_folder(context, registry, name)


async def _scan_folder(context: Context, registry: Registry, name: str) -> None:
    registry.check()
    if level_of_name(name) > context.journal.levels.current.active or context.fence.restoring:
        return
    key = RepositoryName.parse(name).key
    if not orphaned(name, (await context.journal.load(key, context.config.voters)).register):
        if removed := await context.store.cleanup.tidy(name, at_start=False):
            log.info("leftovers removed", repository=name, swept=dict(removed))
        return
    try:
        replica = await registry.get(key)  # which deletes the folder of a repository that has moved
    except RepositoryAbsent:
        if context.catalog.get(key) is None:
            await keep_aside(context.store, name)
        return
    async with replica.paused() as on_disk:  # it may be created or deleted at this moment
        settled = on_disk is not None and on_disk.position == replica.register.position and not replica.aside
        if settled and orphaned(name, replica.register) and name in await context.store.cleanup.namesakes(key):
            await keep_aside(context.store, name)
