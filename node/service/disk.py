"""How this node's disk is: good, short of room, or failed. What may be promised on it, and what people are told, follows.

failed   a write or an fsync of the journal, or an fsync of what it names, brought an I/O error. The kernel says so once and
         then calls the pages clean, so nothing that was written since the last good one can be trusted before the node has
         been started again and has replayed. Until then: no promises, no votes, no writes. A journal that is gone is no such
         failure: the node begins again by itself (``membership/membership.py``)
short    less than ``free_bytes_min`` is free. No votes for what needs room, no pushes; reads go on, and what the others
         commit is still learned as long as it fits. It ends by itself when there is room
"""

from node.access.records import REGISTER
from node.config import Config
from node.ports.journal import Journal
from node.ports.objects import ObjectStore
from node.protocol.change import ChangeKind
from node.protocol.ids import RepoId

MIB = 1024**2


class Disk:
    """Asked before every vote; never waits for the disk itself."""

    def __init__(self, config: Config, journal: Journal, store: ObjectStore) -> None:
        self._free_bytes_min = config.free_bytes_min
        self._journal = journal
        self._store = store
        self.free_bytes: int | None = None
        """As ``short`` last found it, which is asked every few seconds."""

    @property
    def failed(self) -> str:
        """Why nothing can be written until the node is started again, or empty."""
        failed = "" if self._journal.gone else self._journal.failed
        return f"disk failed: {failed}" if failed else ""

    @property
    def short(self) -> str:
        """Why what needs room is refused, or empty."""
        free = self.free_bytes = self._store.free_bytes()
        if free >= self._free_bytes_min:
            return ""
        return f"disk full: {free // MIB} MiB are free, {self._free_bytes_min // MIB} MiB are needed (free_bytes_min)"

    @property
    def problem(self) -> str:
        """The worse of both, or empty."""
        return self.failed or self.short

    def refuses(self, repository: RepoId, kind: ChangeKind) -> str:
        """Why such a change is not taken, or empty. A disk that is short of room has room for a deletion, which makes some, and
        for a change of access rights: locking a user out must always work."""
        return self.failed or (
            "" if kind in (ChangeKind.DELETE, ChangeKind.LABEL) or repository == REGISTER.key else self.short
        )

    def __repr__(self) -> str:
        return f"<Disk {self.problem or 'good'}>"
