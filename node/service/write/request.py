"""A write as ``Writes.submit`` takes it: the request for history, and the conditions under which it
may be committed."""

from collections.abc import Awaitable, Callable
from dataclasses import KW_ONLY, dataclass, field, replace

from node.cluster.replica.parts import Environment
from node.cluster.replica.transactions.times import Stopwatch
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import ChangeKind, PackRef, Request
from node.protocol.model.ids import NodeId, Oid, RefName, TxnId
from node.protocol.model.judged_locks import JudgedLocks
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.service.write.client_wait import ClientWait
from node.service.write.command import CopySearch

Admit = Callable[[], Awaitable[object]]
"""Raises ``AccessRefused`` unless this change is allowed now.
It is called again about once a second while the write waits."""


@dataclass(frozen=True, slots=True)
class WriteRequest:
    """A validated write, whose objects are staged.
    ``Submitted`` explains the fields that have no description here."""

    kind: ChangeKind
    name: RepositoryName
    request: Request
    admit: Admit
    _: KW_ONLY
    atomic: bool = False
    inline_bytes: int = 0
    after: int | None = None
    judged_head: RefName | None = None
    searched_to: int | None = None
    search: CopySearch | None = None
    """Supplies ``searched_to`` whenever the write gets its slot."""
    judged_locks: JudgedLocks | None = None
    distinct_paths: frozenset[str] = frozenset()
    tries: int = 1
    list_version: int | None = None
    """Only for the node's own writes.
    A client's write gets the version that confirms the repository's name (N5)."""
    root: Oid | None = None
    """An object of the request's pack that garbage collection keeps although no ref reaches it
    (K3)."""
    keeps_txn: bool = False
    """Whether a forwarding node has chosen the transaction ID, and may report it to the client
    (C6)."""
    revalidate: Callable[[TxnId, Reason], Awaitable[WriteRequest | Outcome]] | None = None
    """Checks a push again after a garbage collection has begun (K3), or the locks have changed
    (L11). Returns the write to submit under the given ID, or a refusal."""
    watch: Stopwatch | None = None
    """Times a push, and must be in its ``queue`` phase."""
    wait: ClientWait = field(default_factory=ClientWait)


@dataclass(frozen=True, slots=True)
class Staged:
    """A client's checked packs, which are to become a part of the node's own write."""

    packs: tuple[PackRef, ...]
    inline_bytes: int
    marked: int
    dropped: int
    """These two are as in ``Request``."""
    txn: TxnId | None
    """See ``PushRequest.txn``."""
    wait: ClientWait

    def added_to(self, write: WriteRequest) -> WriteRequest:
        own = write.request
        request = replace(
            own,
            txn=self.txn or own.txn,
            packs=(*self.packs, *own.packs),
            marked=min(self.marked, own.marked),
            dropped=min(self.dropped, own.dropped),
        )
        return replace(
            write,
            request=request,
            inline_bytes=write.inline_bytes + self.inline_bytes,
            keeps_txn=self.txn is not None,
            wait=self.wait,
        )


async def always() -> None:
    """Admits every write, regardless of the repository's name or state.
    Used for the node's own writes."""


def new_header(
    env: Environment, actor: str, txn: TxnId | None = None
) -> tuple[TxnId, str, NodeId, int]:
    """Returns the first four fields of a ``Request`` that this node makes now."""
    return txn or env.entropy.txn_id(), actor, env.config.me, env.clock.wall_ms()


def aborted(env: Environment, txn: TxnId, reason: str) -> Outcome:
    """Returns the outcome of a write that has failed before any voter was asked."""
    return Outcome(OutcomeKind.ABORTED, txn, env.config.write_quorum, reason=reason, sent=False)
