"""Replay at start (V6): sweeps unused files, then makes the disk agree with the journal, durably.

The journal is the truth; the refs on disk are its materialised view. Changes that were applied but not synced when the process
ended are written again. So are torn packs of a change in doubt (F4). The code is the same after a SIGKILL and
after a power cut.

A change whose objects are nowhere on this disk does not prevent the start. A node that crashed while it learned history from
before a deletion has such changes, and does not need their objects. The repository stays unapplied, and serves no linearizable
read, until its packs are downloaded, or until a deletion that it learns of makes them unnecessary (``applier.py``).

Nor does a damaged row of the journal, or a folder where a file should be. The scrub repairs damage once the node has started.
Until then that repository is set aside, durably, and nothing that may belong to it is swept.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import structlog

from node.config import Config
from node.ports.errors import JournalDamaged, WrongKind
from node.ports.journal import Journal
from node.ports.objects import ObjectStore
from node.protocol.ids import RepoId
from node.protocol.lives import MemberState
from node.protocol.set_aside import Cause, SetAside
from node.replica.materialise import ObjectsMissing, place

log = structlog.get_logger()

PAGE = 256


async def replay(config: Config, journal: Journal, store: ObjectStore) -> None:
    """Runs under the data directory's lock, before anything is served. Raises ``StorageError``."""
    existing, doubtful = await _existing(config, journal)
    # After the loss of a journal, files that no row names may be all that is left, if an operator accepts a loss (R4).
    lost = journal.lives.member_record.state is MemberState.REJOINING
    swept = await store.sweep(await _packs_in_use(journal), existing, doubtful, keep=lost)
    unsynced = await journal.unsynced()
    for repository, synced in unsynced:
        async with _aside_if_damaged(journal, repository):
            await replay_one(config, journal, store, repository, synced)
    for repository in await journal.in_doubt():
        async with _aside_if_damaged(journal, repository):
            await _mend_early_packs(config, journal, store, repository)
    log.info("replayed", repositories=len(existing), unsynced=len(unsynced), swept=dict(swept))


@asynccontextmanager
async def _aside_if_damaged(journal: Journal, repository: RepoId) -> AsyncIterator[None]:
    try:
        yield
    except JournalDamaged as error:
        log.error("not replayed, the journal is damaged", repository=repository, error=str(error))
        await set_aside(journal, repository, error)
    except WrongKind as error:
        log.error("not replayed, the repository is damaged", repository=repository, error=str(error))
        await set_aside(journal, repository, error)


async def _mend_early_packs(config: Config, journal: Journal, store: ObjectStore, repository: RepoId) -> None:
    """F4: the change in doubt may have been decided, and its packs placed for git. No sync has covered them."""
    loaded = await journal.load(repository, config.voters)
    if (change := loaded.record.in_doubt) is not None and loaded.register.exists:
        small = [(pack, inline) for pack in change.packs if (inline := await journal.inline_pack(pack)) is not None]
        await store.mend_small(loaded.register.name, small)


async def set_aside(journal: Journal, repository: RepoId, error: Exception) -> None:
    """Set the repository aside, for the scrub to repair."""
    with suppress(JournalDamaged):  # then loading its row reports the damage
        await journal.set_aside(repository, SetAside(Cause.DAMAGED, str(error)))


async def _existing(config: Config, journal: Journal) -> tuple[set[str], set[RepoId]]:
    """Names of all existing repositories, and keys of those whose existence is unknown, because their rows are damaged."""
    existing: set[str] = set()
    known: set[RepoId] = set()
    doubtful: set[RepoId] = set()
    after = ""
    while page := await journal.repositories(after, PAGE):
        existing.update(register.name for register in page)
        known.update(register.repository for register in page)
        after = page[-1].repository
    after = ""
    while keys := await journal.care.keys(after, PAGE):
        for repository in (key for key in keys if key not in known):
            try:
                # A page of damaged rows looks like the end of the list: there may be intact ones after it.
                if (register := (await journal.load(repository, config.voters)).register).exists:
                    existing.add(register.name)
            except JournalDamaged as error:
                log.error("existence unknown, the journal is damaged", repository=repository, error=str(error))
                doubtful.add(repository)
        after = keys[-1]
    return existing, doubtful


async def _packs_in_use(journal: Journal) -> set[str] | None:
    """``None`` if the journal is damaged: then the whole stage is kept until the next start."""
    try:
        return await journal.packs_in_use()
    except JournalDamaged as error:
        log.error("the stage is not swept, the journal is damaged", error=str(error))
        return None


async def replay_one(config: Config, journal: Journal, store: ObjectStore, repository: RepoId, synced: int) -> bool:
    """Write what was committed after version ``synced`` to disk, durably. False if objects are missing."""
    register = (await journal.load(repository, config.voters)).register
    try:
        await place(journal, store, register, synced)
    except ObjectsMissing as error:
        log.error("objects are missing, not applied", repository=repository, version=error.version, packs=error.packs)
        return False
    if register.name:  # a deletion is synced too
        await store.sync(register.name)
    await journal.mark_synced(repository, register.position.version)
    return True
