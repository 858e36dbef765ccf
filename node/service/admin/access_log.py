"""The audit log of access rights: pages of the history of ``gitquorum/access``, including the changed records."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from node.access.log import RecordChange, blobs_of, changes_of, updates_of
from node.access.records import ACCESS_REPOSITORY
from node.ports.errors import RepositoryAbsent
from node.ports.journal import Journal
from node.protocol.model.change import Change
from node.protocol.model.ids import Oid
from node.replica.replicas import Replicas
from node.service.read.reads import ReadConsistency, Reads

UPDATES_PER_PAGE = 100
"""A page ends once its changes contain this many ref updates in total. Each update needs two records of up to 48 KiB."""
INLINE_BYTES_MAX = 256 * 1024
"""If a page's records are larger than this in total, they are decoded in a thread."""


@dataclass(frozen=True, slots=True)
class AccessLogPage:
    """Changes of access records, oldest first."""

    changes: Sequence[RecordChange]
    next: int | None
    """The ``since`` value for the next page, or ``None`` if this is the last page."""


class AccessLogReader:
    def __init__(self, journal: Journal, replicas: Replicas, reads: Reads) -> None:
        self._journal = journal
        self._replicas = replicas
        self._reads = reads

    async def page(self, since: int, limit: int, consistency: ReadConsistency, at_least: int = 0) -> AccessLogPage:
        """Returns the changes that ``AccessEdits`` made after version ``since`` of the access register, covering at most
        ``limit`` versions. Nothing is filtered: the caller decides who may see what.

        Raises:
            ReadUnavailable, VersionNotReached, Busy.
        """
        try:
            register = await self._reads.read(ACCESS_REPOSITORY, consistency, at_least)
        except RepositoryAbsent:
            return AccessLogPage((), None)
        since = max(since, register.deleted_at_version)  # in release c5eb477, this could be an ordinary repository
        changes, updates = [], 0
        for entry in await self._journal.history(ACCESS_REPOSITORY.key, since, limit):
            if updates >= UPDATES_PER_PAGE or entry.change.position.version > register.position.version:
                break
            changes.append(entry.change)
            updates += sum(1 for _ in updates_of(entry.change))
        wanted = set().union(*map(blobs_of, changes))
        blobs = await (await self._replicas.get(ACCESS_REPOSITORY.key)).read_blobs(register, wanted)
        last = changes[-1].position.version if changes else register.position.version
        large = sum(map(len, blobs.values())) > INLINE_BYTES_MAX
        decoded = await asyncio.to_thread(_decoded, changes, blobs) if large else _decoded(changes, blobs)
        return AccessLogPage(decoded, last if last < register.position.version else None)


def _decoded(changes: Iterable[Change], blobs: Mapping[Oid, bytes]) -> tuple[RecordChange, ...]:
    return tuple(each for change in changes for each in changes_of(change, blobs))
