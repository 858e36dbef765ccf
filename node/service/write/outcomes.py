"""Transaction lookups for clients: a transaction's record, or its outcome at the URL that comes with an ``unknown``.

Looking up a hidden transaction must take the same steps as looking up a missing one, so rights are checked within the lookup.

The answer at such a URL has only the outcome and the version. It may therefore be given even if the record is hidden, as for a
change of access rights or a repository that was deleted since. It is never stored, because it is only as reliable as the base
that the client names. ``replica/transactions/settling.py`` determines it.
"""

from functools import partial

from node.access.records import REGISTER, Name
from node.access.rules import SELF, Credential, Right, Ruling, client_of
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.ports.errors import AccessRefused
from node.ports.journal import Journal, TransactionRecord
from node.protocol.consensus.outcome import Base, OutcomeKind
from node.protocol.model.ids import NodeId, Position, TxnId
from node.replica.parts import ClusterView, Environment
from node.replica.registry import Registry
from node.replica.transactions.lookup import Records, Shown
from node.replica.transactions.recorder import from_history
from node.replica.transactions.settling import Fate, Settling
from node.service.access.authorizer import Access
from node.service.routing import require_local


class Outcomes:
    """Serves this node's transaction lookups. They share the concurrency limit of reads."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        cluster: ClusterView,
        registry: Registry,
        records: Records,
        access: Access,
        limiter: ConcurrencyLimiter,
    ) -> None:
        self._journal = journal
        self._registry = registry
        self._records = records
        self._access = access
        self._limiter = limiter
        self._settling = Settling(env, journal, cluster)

    async def transaction(self, txn: TxnId, *, by: Credential, earlier: bool = False) -> TransactionRecord | None:
        """Returns a record from this node or any peer; a settled one wins over an unknown one. Only its sender and the
        repository's readers see it, by this node's current rights. ``earlier`` is as in ``Inspector.history``, but a deletion
        itself and what was never written are not hidden. Looking up a hidden record takes the same steps as a missing one."""
        self._registry.check()
        record = await self._records.find(txn, partial(self._shown, by, earlier=earlier))
        if record is not None:  # only a voter has the history, and knows if it belongs to a deleted repository of that name
            await require_local(record.repository)
        return record

    async def _shown(self, by: Credential, record: TransactionRecord, *, earlier: bool = False) -> bool:
        """Whether the client may see the record: as a reader, or as its sender (it may be an access edit). Queries no peer."""
        if not self._access.open:
            decision = self._access.judge(by, Right.READ, record.repository)
            if decision.answer is not Ruling.ALLOWED and decision.who.name != record.actor:
                return False
        if earlier:
            return True
        return await self._records.follows(record, (await self._registry.get(record.repository)).register.deleted_at_version)

    async def at(self, txn: TxnId, base: Base, *, by: Credential) -> TransactionRecord | None:
        """Returns the outcome and position for a client that got ``unknown`` with this base, even if no node has a record.
        Without a majority it may stay unknown. Returns ``None`` if ``by`` may not read that repository, or the id belongs to
        another one. An id of another repository that is hidden from ``by`` counts as unused.

        Raises:
            AccessRefused: this node does not know the rights.
            VersionNotReached, Busy, NotAMember.
        """

        async def counts(record: TransactionRecord) -> bool:
            return record.repository == base.repository or await self._shown(by, record)

        on = SELF if base.repository == REGISTER.key else base.repository  # every account changes its own tokens there
        decision = await self._access.decide(by, Right.READ, on)
        if decision.answer is Ruling.UNKNOWN:
            raise AccessRefused(decision)
        if decision.answer is not Ruling.ALLOWED:
            return None
        await require_local(base.repository)
        async with self._limiter.turn(base.repository, client_of(decision.who.name)):
            known = await self._records.find(txn, counts)
            if known is None or (known.outcome is OutcomeKind.UNKNOWN and known.repository == base.repository):
                replica = await self._registry.get(base.repository)
                fate = await self._settling.fate(replica, txn, base.version, may_settle=await self._may_write(by, on))
                return await self._checked(txn, base, fate, counts)
        return _bare(txn, base, known.outcome, position=known.position) if known.repository == base.repository else None

    async def _may_write(self, by: Credential, on: Name) -> bool:
        """Whether the client has WRITE or ADMIN. An archived repository takes no pushes, but its admin may delete it."""
        rulings = [(await self._access.decide(by, right, on)).answer for right in (Right.WRITE, Right.ADMIN)]
        return Ruling.ALLOWED in rulings

    async def _checked(self, txn: TxnId, base: Base, fate: Fate, counts: Shown) -> TransactionRecord | None:
        """Build the answer. A visible transaction in history is never reported as aborted, even if the base is wrong."""
        if fate.kind is OutcomeKind.UNKNOWN:
            return _bare(txn, base, fate.kind, reason=fate.reason)
        found = await self._journal.find(txn) if fate.kind is OutcomeKind.ABORTED else None
        if found is not None and await counts(from_history(txn, *found)):
            if found[0] != base.repository:
                return None
            fate = Fate(OutcomeKind.COMMITTED, "found in history", found[1].change.position)
        return _bare(txn, base, fate.kind, position=fate.position, settled_by=fate.reason)


def _bare(
    txn: TxnId,
    base: Base,
    kind: OutcomeKind | None,
    *,
    position: Position | None = None,
    reason: str = "",
    settled_by: str = "",
) -> TransactionRecord:
    return TransactionRecord(txn, base.repository, "", NodeId(""), "", 0, kind, reason, position, settled_by=settled_by)
