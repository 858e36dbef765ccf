"""Reopens the journal after its files have disappeared, without restarting the process. It waits
indefinitely for the disk to return. If the original files are back, as after a brief unmount, the
node trusts them. Otherwise the node relearns everything from its peers (R4).
"""

import asyncio
from collections.abc import Callable

import structlog

from node.common.ports.errors import StorageError
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.journal import SqliteJournal

PAUSE_S = 1.0
"""The pause before each attempt, including the first. It gives another program time to finish
removing or replacing the folder, and prevents a busy loop if the node loses its journal
repeatedly."""

log = structlog.get_logger()

Open = Callable[[str], SqliteJournal]
"""A blocking function that opens the journal.
It passes its argument to the ``lost`` parameter of ``SqliteJournal.open``."""


async def reopen_journal(
    old: SqliteJournal, open_: Open, say: Callable[[str], None]
) -> SqliteJournal:
    """Closes ``old`` and returns the reopened journal.
    While waiting, calls ``say`` with each new reason for the delay."""
    told = ""
    while True:
        await asyncio.sleep(PAUSE_S)
        wants = await asyncio.to_thread(old.path_guard.obstacle)
        fault = False
        if not wants:
            lost = await asyncio.to_thread(lambda: old.lost)
            try:
                await old.close()
                journal = await _opened(open_, lost)
            except Exception as error:
                # Retry after any error, since no other task reopens the journal.
                wants = f"its disk: {error}"
                fault = not isinstance(error, StorageError | OSError)
            else:
                rejoins = journal.epochs.member_record.state is MemberState.REJOINING
                log.warning("journal reopened", reason=old.gone, rejoins=rejoins)
                return journal
        if wants != told:
            log.error("waiting for the data directory", waits_for=wants, exc_info=fault)
            say(wants)
            told = wants


async def _opened(open_: Open, lost: str) -> SqliteJournal:
    """Opens the journal, and closes it again if the caller is cancelled."""
    opening = asyncio.create_task(asyncio.to_thread(open_, lost))
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        (journal,) = await asyncio.gather(opening, return_exceptions=True)
        if isinstance(journal, SqliteJournal):
            await journal.close()
        raise
