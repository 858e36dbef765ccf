"""Answers the address that comes with an ``unknown``: who may ask, and what they are told. ``replica/settling.py`` finds it.

The answer has the outcome and the version, and nothing else of the transaction. So it may be given where the record is hidden:
for a change of access rights, and for a repository that was deleted since. It is never stored: it is only as true as the base
that the client names.
"""

from node.access.records import REGISTER, Name
from node.access.rules import SELF, Credential, Right, Ruling, client_of
from node.ports.errors import AccessRefused
from node.ports.journal import TransactionRecord
from node.protocol.ids import NodeId, Position, TxnId
from node.protocol.outcome import Base, OutcomeKind
from node.replica.context import Context
from node.replica.records import Records
from node.replica.registry import Registry
from node.replica.settling import Fate, Settling
from node.service.access import Access
from node.service.gates import Gate


class Outcomes:
    """Serves one node's questions. They take turns with the reads."""

    def __init__(self, context: Context, registry: Registry, records: Records, access: Access, gate: Gate) -> None:
        self._journal = context.journal
        self._registry = registry
        self._records = records
        self._access = access
        self._gate = gate
        self._settling = Settling(context)

    async def at(self, txn: TxnId, base: Base, *, by: Credential) -> TransactionRecord | None:
        """See ``ports.Service``."""
        on = SELF if base.repository == REGISTER.key else base.repository  # everybody changes their own tokens there
        decision = await self._access.decide(by, Right.READ, on)
        if decision.answer is Ruling.UNKNOWN:
            raise AccessRefused(decision)
        if decision.answer is not Ruling.ALLOWED:
            return None
        async with self._gate.turn(base.repository, client_of(decision.who.name)):
            known = await self._records.find(txn)
            if known is None or (known.outcome is OutcomeKind.UNKNOWN and known.repository == base.repository):
                replica = await self._registry.get(base.repository)
                fate = await self._settling.fate(replica, txn, base.version, may_settle=await self._may_write(by, on))
                return await self._checked(txn, base, fate)
        return _bare(txn, base, known.outcome, position=known.position) if known.repository == base.repository else None

    async def _may_write(self, by: Credential, on: Name) -> bool:
        """An archived repository takes no pushes, but its admin may delete it."""
        rulings = [(await self._access.decide(by, right, on)).answer for right in (Right.WRITE, Right.ADMIN)]
        return Ruling.ALLOWED in rulings

    async def _checked(self, txn: TxnId, base: Base, fate: Fate) -> TransactionRecord | None:
        """What history has is never called aborted, even if the client names a wrong base."""
        if fate.kind is OutcomeKind.UNKNOWN:
            return _bare(txn, base, fate.kind, reason=fate.reason)
        if fate.kind is OutcomeKind.ABORTED and (found := await self._journal.find(txn)) is not None:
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
