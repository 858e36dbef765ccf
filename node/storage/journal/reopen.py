"""If a node's journal is gone, the node opens another one at the same path, in the same process: whatever exists there now, and
however long it takes until there is a disk again. A journal found there is trusted only if it consists of the very files that
were unreachable, as on a disk that was unmounted for a moment. Otherwise the node learns everything again from the others
(R4).
"""

import asyncio
from collections.abc import Callable

import structlog

from node.ports.errors import StorageError
from node.storage.journal.journal import SqliteJournal

PAUSE_S = 1.0
"""Pause before each try, the first included: a program that removes or replaces a folder is not done with its first file, and a
node whose journal is lost again and again does not spin."""

log = structlog.get_logger()

Open = Callable[[str], SqliteJournal]
"""Opens a journal; blocking. The argument is ``lost`` of ``SqliteJournal.open``."""


async def another(old: SqliteJournal, open_: Open, say: Callable[[str], None]) -> SqliteJournal:
    """Closes ``old``, and returns its replacement. Calls ``say`` with what it waits for, whenever that changes."""
    told = ""
    while True:
        await asyncio.sleep(PAUSE_S)
        wants, fault = await asyncio.to_thread(old.place.wanting), False
        if not wants:
            lost = await asyncio.to_thread(lambda: old.lost)
            try:
                await old.close()
                journal = await _opened(open_, lost)
            except Exception as error:  # any error: no other task would try again
                wants, fault = f"its disk: {error}", not isinstance(error, StorageError | OSError)
            else:
                log.warning("journal reopened", reason=old.gone, rejoins=bool(lost))
                return journal
        if wants != told:
            log.error("waiting for the data directory", waits_for=wants, exc_info=fault)
            say(wants)
            told = wants


async def _opened(open_: Open, lost: str) -> SqliteJournal:
    """Leaves no open journal behind if the caller is cancelled."""
    opening = asyncio.create_task(asyncio.to_thread(open_, lost))
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        (journal,) = await asyncio.gather(opening, return_exceptions=True)
        if isinstance(journal, SqliteJournal):
            await journal.close()
        raise
