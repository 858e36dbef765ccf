"""Drops large files as part of a garbage collection (L5).

A collection drops a file together with its last pointer, unless another repository has borrowed it
(``service/lfs/borrowed.py``). An *orphan* is a file to which the repository has no pointer, not
even in an unreachable commit. Its push may have been refused, but a repository on any host may also
keep it here through ``lfs.url``. A node cannot tell which, so it drops orphans only if the mark
records that an admin asked for that. A file that outlives its last pointer, because it was
borrowed, was too new or could not be dropped, is an orphan from then on.

The drop runs after a quorum has checked the new pack, and before that pack is proposed. So if this
node dies, the node that takes over still finds the old pointers, and redoes both the drop and the
garbage collection. The retained objects are those in the new pack and in the packs added after the
mark.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from itertools import islice

import structlog

from node.cluster.housekeeping.gc_roots import HISTORY_PAGE, history_page, mark_of
from node.cluster.housekeeping.pack_replacement import NotReplaced, PackReplacement
from node.common.ports.journal import Journal
from node.protocol.model.change import ChangeKind, PackRef, Request
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import FILES_PER_REQUEST_MAX, LfsUpdate
from node.protocol.model.mark_options import MarkOptions
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY

PAUSE_S = 2.0
"""The pause between two batches of dropped files.
Each batch forces running pushes to be revalidated."""
TRIES = 20
"""The maximum number of attempts to drop files.
An attempt fails if a push arrives between finding and dropping the files."""

Borrowed = Callable[[Register, Collection[Digest]], Awaitable[set[Digest]]]
"""Returns those of a repository's files that other repositories store there."""

log = structlog.get_logger()


async def drop_files(
    journal: Journal,
    replacing: PackReplacement,
    borrowed: Borrowed,
    marked: Register,
    staged: Sequence[PackRef],
) -> None:
    """Drops the large files that the collection does not retain. ``staged`` holds its new pack.
    Raises ``NodeError``."""
    # The files of ``gitquorum/access`` are its archives (K11).
    if not marked.files or marked.repository == ACCESS_REPOSITORY.key:
        return
    register = await replacing.newest_on_disk(marked)
    mark = await mark_of(journal, marked)
    unnamed = await asyncio.to_thread(old_files, marked, mark.keeps_from)
    if unnamed and not _drops_orphans(mark):
        collected = [marked.packs[name].pack for name in marked.marked_packs]
        unnamed &= await replacing.repacker.pointed_to(marked.name, collected, ())

    searched = set[PackRef]()
    count = tries = 0
    while unnamed and register.marked == marked.marked:
        packs = [pack for pack in register.needs(marked.marked).packs if pack not in searched]
        if packs or staged:
            unnamed -= await replacing.repacker.pointed_to(register.name, packs, staged)
            searched.update(packs)
            staged = ()
        some = list(islice(unnamed, FILES_PER_REQUEST_MAX))
        files = register.files
        old = (name for name in some if name in files and files[name].version <= mark.keeps_from)
        wanted = set(old)
        if wanted and not _drops_orphans(mark):
            wanted -= await borrowed(register, wanted)
        drops = tuple(sorted(wanted))

        try:
            if drops:
                update = LfsUpdate(drops=drops, searched=register.position.version)
                await replacing.submit(ChangeKind.DROP, register, lfs=update)
        except NotReplaced as error:
            tries += 1
            if tries == TRIES:
                log.warning(
                    "large files not dropped", repository=register.repository, reason=str(error)
                )
                break
        else:
            count += len(drops)
            tries = 0
            unnamed.difference_update(some)
            await asyncio.sleep(PAUSE_S if unnamed and register.packs else 0)
        register = await replacing.newest_on_disk(register)
    if count:
        log.info("large files dropped", repository=register.repository, count=count)


def old_files(register: Register, keeps_from: int) -> set[Digest]:
    """Returns the files that are old enough to be dropped.
    The push of a newer file may still arrive."""
    return {name for name, each in register.files.items() if each.version <= keeps_from}


def dropping_orphans(mark: Request) -> Request:
    """Returns the mark with an admin's request to drop orphans."""
    return MarkOptions(drops_orphans=True).stored_in(mark)


def _drops_orphans(mark: Request) -> bool:
    return MarkOptions.of(mark).drops_orphans


async def count_dropped(journal: Journal, register: Register) -> int:
    """Returns how many files were dropped since the latest mark.
    Raises ``StorageError`` if that history is missing."""
    count = 0
    version = register.marked
    while version < register.dropped:
        limit = min(HISTORY_PAGE, register.dropped - version)
        for entry in await history_page(journal, register, version, limit):
            count += sum(len(request.lfs.drops) for request in entry.change.requests if request.lfs)
            version += 1
    return count
