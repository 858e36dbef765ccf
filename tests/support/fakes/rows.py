"""One repository's data in the in-memory journal."""

from dataclasses import dataclass, field

from node.protocol.consensus.acceptor import AcceptorRecord
from node.protocol.consensus.set_aside import SetAside
from node.protocol.messages import HistoryEntry, Moved
from node.protocol.model.register import Register


@dataclass(slots=True)
class Row:
    record: AcceptorRecord = field(default_factory=AcceptorRecord)
    register: Register | None = None
    history: dict[int, HistoryEntry] = field(default_factory=dict)
    skipped: range = range(0)
    uses: frozenset[tuple[str, int]] = frozenset()
    """A (sha256, version) pair for each pack whose change is committed but not synced yet."""
    sequence: int = 0
    synced: int = 0
    aside: SetAside | None = None
    departure: Moved | None = None
