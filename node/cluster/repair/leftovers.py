"""Scans all folders during a scrub, to find leftovers. Startup misses these because they are not
recorded in the journal.

Unfinished files of an earlier process are removed. A folder that belongs to no repository is moved
aside and kept: a crash never leaves such a folder, so a person must have put it there.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, suppress

import structlog

from node.cluster.peers.catalog import Catalog
from node.cluster.replica.parts import Storage
from node.cluster.replica.replay import keep_aside, orphaned
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import JournalDamaged, PermissionDenied, RepositoryAbsent, WrongKind
from node.config import Config
from node.protocol.model.names import RepositoryName

PAGE = 256

log = structlog.get_logger()


async def scan_folders(
    config: Config, storage: Storage, catalog: Catalog, replicas: Replicas
) -> None:
    """Raises ``StorageError``, or ``NotAMember`` if the node begins to rejoin."""
    async with aclosing(storage.store.cleanup.folders()) as names:
        async for page in _pages(names):
            replicas.check()
            for name in await _doubtful(storage, page):
                # The scrub reports these errors; the next pass retries.
                with suppress(JournalDamaged, WrongKind, PermissionDenied):
                    await _scan_folder(config, storage, catalog, replicas, name)


async def _pages(names: AsyncIterator[str]) -> AsyncIterator[list[str]]:
    page: list[str] = []
    async for name in names:
        page.append(name)
        if len(page) == PAGE:
            yield page
            page = []
    yield page


async def _doubtful(storage: Storage, names: Sequence[str]) -> Sequence[str]:
    """Leaves out the folders that belong to a repository and have no leftovers."""
    keys = [RepositoryName.parse(name).key for name in names]
    try:
        known = await storage.journal.integrity.folder_names(keys)
    except JournalDamaged:
        return names
    untidy = set(await storage.store.cleanup.untidy(names))
    return [name for name in names if name not in known or name in untidy]


async def _scan_folder(
    config: Config, storage: Storage, catalog: Catalog, replicas: Replicas, name: str
) -> None:
    replicas.check()
    if storage.fence.restoring:
        return
    key = RepositoryName.parse(name).key
    loaded = await storage.journal.load(key, config.voters)
    if not orphaned(name, loaded.register):
        removed = await storage.store.cleanup.tidy(name, at_start=False)
        if removed:
            log.info("leftovers removed", repository=name, swept=dict(removed))
        return

    try:
        # If the repository has moved away, loading it deletes its folder.
        replica = await replicas.get(key)
    except RepositoryAbsent:
        if catalog.get(key) is None:
            await keep_aside(storage.store, name)
        return
    # A creation or deletion of the repository may be in progress.
    async with replica.paused() as on_disk:
        settled = (
            on_disk is not None
            and on_disk.position == replica.register.position
            and not replica.aside
        )
        if (
            settled
            and orphaned(name, replica.register)
            and name in await storage.store.cleanup.namesakes(key)
        ):
            await keep_aside(storage.store, name)
