"""Replay at startup: removes unused files, then durably brings the disk in line with the journal
(V6).

The journal is the source of truth, and the refs on disk are its materialised view. Changes that
were applied but not synced when the process ended are written again, as are torn packs of a change
in doubt (F4). The same code runs after a SIGKILL and after a power cut.

Only repositories that are unsynced or in doubt can have had writes in progress, so startup examines
only those. The scrub examines the rest (``cluster/repair/leftovers.py``). However, a node that
has lost its journal examines every folder.

Startup continues even if a change's objects are nowhere on this disk. This happens after a crash
while fetching history from before a deletion, since those objects are not downloaded. The
repository stays unapplied and serves no linearizable reads until its packs are downloaded, or until
the node learns of a deletion that makes them unnecessary (``applier.py``).

A damaged journal row, or a folder in place of a file, does not prevent startup either. The scrub
repairs the damage once the node has started. Until then the repository is durably set aside, and no
file that may belong to it is removed.
"""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress

import structlog

from node.cluster.replica.rewrite import ObjectsMissing, write_register
from node.common.ports.errors import JournalDamaged, PermissionDenied, WrongKind
from node.common.ports.journal import Journal, Loaded
from node.common.ports.objects import ObjectStore
from node.config import Config
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import MemberState

log = structlog.get_logger()


async def replay(config: Config, journal: Journal, store: ObjectStore) -> None:
    """Replay the journal. Runs under the data directory's lock, before anything is served.
    Raises ``StorageError``."""
    unsynced = await journal.unsynced()
    in_doubt = await journal.in_doubt()
    lost = (
        journal.epochs.member_record.state is MemberState.REJOINING
        and not journal.epochs.unrestored
    )
    removed = await _remove_all_leftovers(config, journal, store) if lost else Counter[str]()
    for repository in dict.fromkeys((*dict(unsynced), *in_doubt)):
        # These errors recur below, and are reported there.
        with suppress(JournalDamaged, WrongKind, PermissionDenied):
            loaded = await journal.load(repository, config.voters)
            removed.update(await _remove_leftovers(store, loaded))
    in_use = await _packs_in_use(journal)
    removed.update(await store.cleanup.remove_leftovers(in_use))

    for repository, synced in unsynced:
        async with _aside_if_damaged(journal, repository):
            await replay_one(config, journal, store, repository, synced)
    for repository in in_doubt:
        async with _aside_if_damaged(journal, repository):
            await _rewrite_early_packs(config, journal, store, repository)
    log.info("replayed", unsynced=len(unsynced), swept=dict(removed))


def orphaned(name: str, register: Register) -> bool:
    """Whether the folder ``name`` is unused: its repository never existed, was deleted, or is now
    spelled in another case."""
    return not register.exists or register.name != name


async def keep_aside(store: ObjectStore, name: str) -> None:
    kept = await store.cleanup.keep_aside(name)
    log.warning("repository kept aside", repository=name, kept=kept)


@asynccontextmanager
async def _aside_if_damaged(journal: Journal, repository: RepoId) -> AsyncIterator[None]:
    try:
        yield
    except JournalDamaged as error:
        log.error("not replayed, the journal is damaged", repository=repository, error=str(error))
        await set_aside(journal, repository, error)
    except PermissionDenied as error:
        # The scrub returns the replica to service once its files are writable.
        log.error("not replayed, permission denied", repository=repository, error=str(error))
        await set_aside(journal, repository, error)
    except WrongKind as error:
        log.error(
            "not replayed, the repository is damaged", repository=repository, error=str(error)
        )
        await set_aside(journal, repository, error)


async def _rewrite_early_packs(
    config: Config, journal: Journal, store: ObjectStore, repository: RepoId
) -> None:
    """Rewrite torn packs of the change in doubt.
    A crash can tear them, since packs may be written before the commit (F4)."""
    loaded = await journal.load(repository, config.voters)
    change = loaded.record.in_doubt
    if change is not None and loaded.register.exists:
        small = []
        for pack in change.packs:
            inline = await journal.inline_pack(pack)
            if inline is not None:
                small.append((pack, inline))
        await store.rewrite_torn(loaded.register.name, small)


async def set_aside(journal: Journal, repository: RepoId, error: Exception | str) -> None:
    """Set the repository aside, for the scrub to repair."""
    with suppress(JournalDamaged):  # a damaged row is reported later, when it is loaded
        await journal.set_aside(repository, SetAside(Cause.DAMAGED, str(error)))


async def _remove_leftovers(store: ObjectStore, loaded: Loaded) -> Counter[str]:
    """Remove one repository's leftovers.
    After an unsynced deletion, these include folders whose names differ only in case."""
    register = loaded.register
    removed = Counter[str]()
    if register.deleted_at_version > loaded.synced:
        for name in await store.cleanup.namesakes(register.repository):
            if orphaned(name, register):
                await store.cleanup.trash(name)
                removed["repositories"] += 1
    if register.exists:
        removed.update(await store.cleanup.tidy(register.name, at_start=True))
    return removed


async def _remove_all_leftovers(
    config: Config, journal: Journal, store: ObjectStore
) -> Counter[str]:
    """Clean up all folders after a journal loss. Unknown folders are moved aside rather than
    deleted, because one of them may be a repository's last copy, which is needed if an operator
    accepts the loss (R4)."""
    removed = Counter[str]()
    async with aclosing(store.cleanup.folders()) as names:
        async for name in names:
            try:
                loaded = await journal.load(RepositoryName.parse(name).key, config.voters)
            except JournalDamaged as error:
                log.error(
                    "existence unknown, the journal is damaged", repository=name, error=str(error)
                )
                continue
            if orphaned(name, loaded.register):
                await keep_aside(store, name)
                removed["repositories"] += 1
            else:
                removed.update(await store.cleanup.tidy(name, at_start=True))
    return removed


async def _packs_in_use(journal: Journal) -> set[str] | None:
    """Return the packs in use.
    If the journal is damaged, return ``None``; all staged packs then stay until the next start."""
    try:
        return await journal.packs_in_use()
    except JournalDamaged as error:
        log.error("the stage is not swept, the journal is damaged", error=str(error))
        return None


async def replay_one(
    config: Config, journal: Journal, store: ObjectStore, repository: RepoId, synced: int
) -> bool:
    """Durably write everything committed after version ``synced`` to disk.
    Return False if objects are missing."""
    register = (await journal.load(repository, config.voters)).register
    if register.exists and store.obsolete_packs is not None:
        await store.obsolete_packs.drop_torn(register.name, register.packs)
    try:
        await write_register(journal, store, register, synced)
    except ObjectsMissing as error:
        names = [pack.name for pack in error.packs]
        log.error(
            "objects are missing, not applied",
            repository=repository,
            version=error.version,
            packs=names,
        )
        return False
    if register.name:  # a deleted repository must be synced too
        await store.sync(register.name)
    await journal.mark_synced(repository, register.position.version)
    return True
