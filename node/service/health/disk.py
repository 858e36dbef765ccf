"""The state of this node's disk: good, short of space, or failed. It determines what the node may
promise and what it reports.

failed   A write or fsync of the journal, or an fsync of a file that the journal refers to, returned
         an I/O error. The kernel reports the error once and then marks the pages clean, so nothing
         written since the last good fsync can be trusted until the node has restarted and replayed.
         Until then the node refuses promises, votes and writes. A vanished journal is not such a
         failure: the node starts over by itself (``membership/membership.py``).
short    Less than ``free_bytes_min`` is free. The node refuses pushes, and votes no on changes that
         need space. It still serves reads, and fetches the other nodes' commits as long as they
         fit. This state ends by itself when space is freed.
"""

from math import inf

import structlog

from node.common.jobs import Periodic
from node.common.ports.journal import Journal
from node.common.ports.objects import ObjectStore
from node.config import Config
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import RepoId
from node.protocol.model.reasons import Reason
from node.records.access.records import ACCESS_REPOSITORY

MIB = 1024**2
WATCH_S = 5.0
"""The interval between checks of the free space. Each write also checks it."""
SHORT_WATCH_S = 1.0
"""The interval between checks while the disk is short of space."""

log = structlog.get_logger()


class Disk:
    """Reports the state of the disk.
    It is consulted before every vote, and never waits for the disk itself."""

    def __init__(self, config: Config, journal: Journal, store: ObjectStore) -> None:
        self._free_bytes_min = config.free_bytes_min
        self._journal = journal
        self._store = store
        self.free_bytes: int | None = None
        """The free disk space.
        The ``short`` property updates this value, and is read every few seconds."""
        self._was_short = False
        self.job = Periodic("disk", self._watch, first_s=0)

    @property
    def failed(self) -> str:
        """Why nothing can be written until a restart, or "" if the disk has not failed."""
        failed = "" if self._journal.gone else self._journal.failed
        return f"disk failed: {failed}" if failed else ""

    @property
    def short(self) -> str:
        """Why changes that need space are refused, or "" if there is enough free space."""
        free = self.free_bytes = self._store.free_bytes()
        if free >= self._free_bytes_min:
            return ""
        return Reason.DISK_FULL.worded(
            f"disk full: {free // MIB} MiB are free, "
            f"{self._free_bytes_min // MIB} MiB are needed (free_bytes_min)"
        )

    @property
    def problem(self) -> str:
        """Why the disk has failed or, if it has not, why it is short of space.
        Empty if the disk is healthy."""
        return self.failed or self.short

    def refuses(self, repository: RepoId, kind: ChangeKind) -> str:
        """Return why a change of this kind is refused, or "". A nearly full disk still accepts
        labels, deletions (which free space), and changes of access rights (since locking a user out
        must always work)."""
        if kind in (ChangeKind.DELETE, ChangeKind.LABEL) or repository == ACCESS_REPOSITORY.key:
            return self.failed
        return self.failed or self.short

    async def _watch(self) -> float:
        """Log when the disk fails, runs low on space, or has enough space again."""
        if self.failed:
            log.error("disk failed", reason=self.failed)
            return inf
        short = self.short
        if short and not self._was_short:
            log.warning("disk low on space", reason=short)
        elif self._was_short and not short:
            log.info("disk has space again")
        self._was_short = bool(short)
        return SHORT_WATCH_S if short else WATCH_S

    def __repr__(self) -> str:
        return f"<Disk {self.problem or 'good'}>"
