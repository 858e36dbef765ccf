"""Drops large files that are no longer referenced by any LFS pointer, as part of a garbage collection (L5).

It runs after a quorum has checked the new pack, and before that pack is proposed. So if this node dies, the node that takes
over redoes both the drop and the garbage collection. The retained objects are those in the new pack and in the packs added
after the mark.
"""

import asyncio
from itertools import islice

import structlog

from node.maintenance.housekeeping.gc_roots import kept_by_mark
from node.maintenance.housekeeping.pack_replacement import NotReplaced, PackReplacement
from node.ports.journal import Journal
from node.protocol.model.change import ChangeKind, PackRef
from node.protocol.model.lfs import FILES_PER_REQUEST_MAX, LfsUpdate
from node.protocol.model.register import Register

PAUSE_S = 2.0
"""The pause between two batches of dropped files. Each batch forces running pushes to be revalidated."""
TRIES = 20
"""The maximum number of attempts to drop files. An attempt fails if a push arrives between finding and dropping the files."""

log = structlog.get_logger()


async def drop_files(journal: Journal, replacing: PackReplacement, marked: Register, retained: PackRef) -> None:
    """Drops unreferenced large files, unless they are newer than the oldest retained version. Raises ``NodeError``."""
    if not marked.files:
        return
    register, keeps_from = await replacing.newest_on_disk(marked), await kept_by_mark(journal, marked)
    unnamed = await asyncio.to_thread(lambda: {name for name, each in marked.files.items() if each.version <= keeps_from})
    searched, staged, count, tries = set[PackRef](), [retained], 0, 0
    while unnamed and register.marked == marked.marked:
        packs = [each.pack for each in register.packs.values() if each.version > marked.marked and each.pack not in searched]
        if packs or staged:
            unnamed -= await replacing.repacker.pointed_to(register.name, packs, staged)
            searched, staged = searched.union(packs), []
        some, files = list(islice(unnamed, FILES_PER_REQUEST_MAX)), register.files
        drops = tuple(sorted(name for name in some if name in files and files[name].version <= keeps_from))
        try:
            if drops:
                await replacing.submit(
                    ChangeKind.DROP, register, lfs=LfsUpdate(drops=drops, searched=register.position.version)
                )
        except NotReplaced as error:
            if (tries := tries + 1) == TRIES:
                log.warning("large files not dropped", repository=register.repository, reason=str(error))
                break
        else:
            count, tries = count + len(drops), 0
            unnamed.difference_update(some)
            await asyncio.sleep(PAUSE_S if unnamed else 0)
        register = await replacing.newest_on_disk(register)
    if count:
        log.info("large files dropped", repository=register.repository, count=count)
