"""Lets clients look up a transaction's record, or resolve an ``unknown`` outcome by requesting the
outcome's URL.

Looking up a hidden transaction must take the same steps as looking up a missing one, so rights are
checked within the lookup.

The response from that URL contains only the outcome and the version, so a client may receive it
even if the record is hidden. For example, the records of access changes and of deleted repositories
are hidden. The response is never stored, because it depends on a base that the client supplies,
which may be wrong. ``replica/transactions/settling.py`` determines the outcome.
"""

from functools import partial

from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.lookup import Shown, TransactionLookup
from node.cluster.replica.transactions.recorder import first_try, from_history
from node.cluster.replica.transactions.settling import Fate, Settling
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.journal import Journal, TransactionRecord
from node.protocol.consensus.outcome import Base, OutcomeKind
from node.protocol.features import Feature
from node.protocol.model.ids import NodeId, Position, TxnId, has_checksum
from node.protocol.model.names import looks_like_txn
from node.records.access.records import ACCESS_REPOSITORY, Name
from node.records.access.rules import SELF, AccessRefused, Credential, Right, Ruling, client_of
from node.service.access.authorizer import Access
from node.service.routing import require_local


class Outcomes:
    """Serves this node's transaction lookups. They share the concurrency limit of reads."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        cluster: ClusterView,
        replicas: Replicas,
        records: TransactionLookup,
        access: Access,
        limiter: ConcurrencyLimiter,
    ) -> None:
        self._entropy = env.entropy
        self._journal = journal
        self._replicas = replicas
        self._records = records
        self._access = access
        self._limiter = limiter
        self._settling = Settling(env, journal, cluster)

    async def transaction(
        self, txn: TxnId, *, by: Credential, earlier: bool = False, conclusive: bool = False
    ) -> TransactionRecord | None:
        """Finds the transaction's record on this node or a peer, and prefers a settled record. Only
        the sender and those with a role in the repository may see a record. Unless ``earlier`` is
        true, a record is also hidden if it predates the repository's last deletion. A lookup takes
        the same steps whether the record is hidden or missing. Pass ``conclusive`` before answering
        that a transaction does not exist (``TransactionLookup.find``)."""
        self._replicas.check()
        shown = partial(self._shown, by, earlier=earlier)
        record = await self._records.find(txn, shown, conclusive=conclusive)
        # Only a voter has the history that shows whether the record predates a deletion.
        if record is not None:
            await require_local(record.repository)
        return record

    def is_mistyped(self, txn: TxnId) -> bool:
        """Whether no node can have issued this ID. Call this if no node has a record of it."""
        if not looks_like_txn(txn):
            return not self._entropy.has_txn_form(txn)
        return self._journal.levels.current.allows(Feature.TXN_CHECKSUMS) and not has_checksum(txn)

    async def _shown(
        self, by: Credential, record: TransactionRecord, *, earlier: bool = False
    ) -> bool:
        """Whether the client may see the record, as its sender or by a role in the repository.
        This check is local."""
        if not self._access.open:
            decision = self._access.judge(by, Right.READ, record.repository)
            is_reader = decision.answer is Ruling.ALLOWED
            has_role = is_reader and not self._access.is_guest(by, record.repository)
            if not has_role and decision.who.name != record.actor:
                return False
        if earlier:
            return True
        replica = await self._replicas.get(record.repository)
        return await self._records.follows(record, replica.register.deleted_at_version)

    async def at(self, txn: TxnId, base: Base, *, by: Credential) -> TransactionRecord | None:
        """Resolves an ``unknown`` outcome, given the transaction's base. This works even if no node
        has a record, but may need a majority. Returns ``None`` if the client may not read the
        repository, or if the transaction belongs to another repository. A transaction in another
        repository is treated as nonexistent if the client may not see it.

        Raises:
            AccessRefused: this node cannot determine the client's rights.
            VersionNotReached, Busy, NotAMember.
        """

        async def counts(record: TransactionRecord) -> bool:
            return record.repository == base.repository or await self._shown(by, record)

        # Every account may write its tokens to ``ACCESS_REPOSITORY``.
        on = SELF if base.repository == ACCESS_REPOSITORY.key else base.repository
        decision = await self._access.decide(by, Right.READ, on)
        if decision.answer is Ruling.UNKNOWN:
            raise AccessRefused(decision)
        if decision.answer is not Ruling.ALLOWED:
            return None

        await require_local(base.repository)
        async with self._limiter.turn(base.repository, client_of(decision.who.name)):
            known = await self._records.find(txn, counts)
            if known is None or (
                known.outcome is OutcomeKind.UNKNOWN and known.repository == base.repository
            ):
                replica = await self._replicas.get(base.repository)
                may_settle = await self._may_write(by, on)
                fate = await self._settling.fate(replica, txn, base.version, may_settle=may_settle)
                if known is None and fate.kind is OutcomeKind.ABORTED:
                    # The repository may be mistyped, and the true one may be on other nodes.
                    known = await self._records.find(txn, counts, conclusive=True)
                    if known is not None and known.repository != base.repository:
                        return None
                return await self._checked(txn, base, fate, counts)

        if known.repository != base.repository:
            return None
        return _bare(txn, base, known.outcome, position=known.position)

    async def _may_write(self, by: Credential, on: Name) -> bool:
        """Whether the client has the WRITE or ADMIN right.
        An admin may delete an archived repository, but not push to it."""
        rulings = [
            (await self._access.decide(by, right, on)).answer
            for right in (Right.WRITE, Right.ADMIN)
        ]
        return Ruling.ALLOWED in rulings

    async def _checked(
        self, txn: TxnId, base: Base, fate: Fate, counts: Shown
    ) -> TransactionRecord | None:
        """Builds the answer. A wrong ``base`` can make a committed transaction look aborted, so
        this checks the history."""
        if fate.kind is OutcomeKind.UNKNOWN:
            return _bare(txn, base, fate.kind, reason=fate.reason)
        found = None
        if fate.kind is OutcomeKind.ABORTED:
            found = await self._journal.find(first_try(txn), retries=True)
        if found is not None and await counts(from_history(first_try(txn), *found)):
            repository, entry = found
            if repository != base.repository:
                return None
            fate = Fate(OutcomeKind.COMMITTED, "found in history", entry.change.position)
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
    return TransactionRecord(
        txn=txn,
        repository=base.repository,
        kind="",
        node=NodeId(""),
        actor="",
        submitted_at_ms=0,
        outcome=kind,
        reason=reason,
        position=position,
        settled_by=settled_by,
    )
