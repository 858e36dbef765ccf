"""What the steps of a push (``push.py``) have found out so far."""

from collections.abc import Sequence, Set
from dataclasses import dataclass

from node.cluster.replica.transactions.times import Stopwatch
from node.common.ports.objects import Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import Digest, RefName, TxnId
from node.protocol.model.judged_locks import JudgedLocks
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.service.write.command import PushRequest, Refusals
from node.service.write.pusher import Pusher
from node.service.write.revalidation import Revalidation


@dataclass(slots=True)
class PushState:
    """The state of one push. Each step of ``Pushes`` updates it."""

    request: PushRequest
    pusher: Pusher
    revalidation: Revalidation
    txn: TxnId
    updates: Sequence[RefUpdate]
    """The ref updates that have passed all checks so far."""
    refusals: Refusals
    watch: Stopwatch
    object_format: ObjectFormat
    head: RefName | None = None
    """The default branch at the time when the protection rules were applied."""
    judged_locks: JudgedLocks | None = None
    """The locks that this node knew before it checked the updates (L11)."""
    deleted_at_version: int = 0
    """The value of ``Register.deleted_at_version`` when the pack was validated.
    A later deletion voids the validation."""
    marked: int = 0
    """The value of ``Register.marked`` when the pack was validated (K3)."""
    dropped: int = 0
    """The value of ``Register.dropped`` when the pack was validated (L5)."""
    has_files: bool = False
    """Whether the repository has ever stored a large file."""
    may_use_garbage: bool = False
    """Whether git may have validated the pack against objects that a GC will remove."""
    lacking: Set[Digest] = frozenset()
    """The large files that the push points to, and that the repository lacks."""

    def checked_against(self, register: Register) -> None:
        self.marked = register.marked
        self.dropped = register.dropped
        self.has_files = register.files.count + register.dropped > 0


def inline_bytes_of(quarantine: Quarantine) -> int:
    return sum(len(pack.pack) + len(pack.index) for pack in quarantine.inline)
