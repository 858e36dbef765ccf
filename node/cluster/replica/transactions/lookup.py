"""Looks up a transaction on this node and on all live peers (``GET /transactions/{id}``,
``tx show``).

Committed transactions are in every node's history. Other transactions are recorded by the node that
received the request. If there is no record, the transaction is reported as unknown, never as
"aborted" (C6).
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

import msgspec

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.fan_out import ask_peers, covers_every_repository, possible_voters
from node.cluster.peers.peers import Peers
from node.cluster.replica.transactions.recorder import (
    Transactions,
    certain,
    first_try,
    from_history,
)
from node.common.ports.errors import ReadUnavailable, StorageError
from node.common.ports.journal import Journal, TransactionRecord
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Transaction, TransactionReport
from node.protocol.model.ids import NodeId, TxnId, is_forwarded
from node.protocol.model.reasons import as_text

QUERY_TIMEOUT_S = 1.0

Shown = Callable[[TransactionRecord], Awaitable[bool]]

_FORGOTTEN: Mapping[str, Any] = {
    "outcome": OutcomeKind.UNKNOWN,
    "reason": (
        "its node stopped before it was decided; if it reached a voter it will be settled, "
        "otherwise it was never sent"
    ),
}
"""Marks a transaction that was undecided at shutdown.
Its outcome is unknown, because a peer may have accepted it (C6)."""

_ONE_ATTEMPT: Mapping[str, Any] = {
    "outcome": OutcomeKind.UNKNOWN,
    "reason": (
        "its first attempt was aborted, but its node may have made another one; "
        "fetch to see the refs"
    ),
    "settled_at_ms": None,
    "settled_by": "",
}
"""Replaces an abort of a forwarded request that was not reported by the node that makes the
attempts (C6)."""


async def _any(record: TransactionRecord) -> bool:
    return True


class TransactionLookup:
    """Looks up transactions on this node and its peers."""

    def __init__(
        self, journal: Journal, peers: Peers, catalog: Catalog, transactions: Transactions
    ) -> None:
        self._journal = journal
        self._peers = peers
        self._catalog = catalog
        self._trace = transactions

    async def report(self, txn: TxnId) -> str:
        """Return this node's record as JSON for a peer, or "" if it has none."""
        record = await self._own(txn)
        return msgspec.json.encode(record, enc_hook=as_text).decode() if record else ""

    async def find(
        self, txn: TxnId, shown: Shown = _any, *, conclusive: bool = False
    ) -> TransactionRecord | None:
        """Return the most complete record of a transaction. A record with a final outcome is
        preferred. Only the node that received the request has all votes and phases. If that node's
        record is unavailable, a record is built from history.

        ``shown`` must not query peers, because a hidden record must take the same lookup steps as a
        missing record.

        With ``conclusive``, ``None`` means that no such transaction has committed. If one could
        have escaped the search, this raises ``ReadUnavailable``, whether or not it exists."""
        own = await self._own(txn)
        if own is not None and own.phases_ms and certain(own) and await shown(own):
            return own

        replies = await ask_peers(self._peers, Transaction(txn), timeout_s=QUERY_TIMEOUT_S)
        records = (own, *map(_decoded, replies.by_node.values()))
        known = [record for record in records if record is not None]
        best = max(
            known,
            key=lambda record: (certain(record), bool(record.phases_ms), len(record.votes)),
            default=None,
        )
        if best is None or not await shown(best):
            if conclusive:
                await self._require_whole(replies.missing)
            return None
        if own is None or certain(own) or not certain(best):
            return best

        # This node's record has no outcome, so complete it from the peer's record.
        best = replace(
            best, phases_ms=best.phases_ms or own.phases_ms, votes=best.votes or own.votes
        )
        if self._trace.running(first_try(txn)) is None:
            with suppress(StorageError):
                self._journal.keep_transaction(best)
        return best

    async def _require_whole(self, missing: Collection[NodeId]) -> None:
        """This node may lack history, and its peers the same part, or a majority of some
        repository's voters may not have answered."""
        if await self._journal.with_skipped("", 1):
            raise ReadUnavailable(
                "the transaction was not found, but this node is still downloading old history; "
                "try again, or ask another node"
            )
        missing = await possible_voters(self._peers, self._catalog, missing)
        if not covers_every_repository(self._peers, missing):
            silent = ", ".join(sorted(missing))
            raise ReadUnavailable(
                f"the transaction was not found, but {silent} did not answer; try again"
            )

    async def follows(self, record: TransactionRecord, deleted_at: int) -> bool:
        """Whether the transaction is the deletion at version ``deleted_at``, or came after it."""
        if not deleted_at:
            return True
        # The record has no version, so use its time to tell whether it predates the deletion.
        if record.position is None:
            (deletion,) = await self._journal.history(record.repository, deleted_at - 1, 1)
            return record.submitted_at_ms > deletion.committed_at_ms
        return record.position.version >= deleted_at

    async def _own(self, txn: TxnId) -> TransactionRecord | None:
        running = self._trace.running(first_try(txn))
        kept = running or await self._journal.transaction(txn)
        found = await self._journal.find(txn, retries=txn == first_try(txn))
        if found is None:
            if kept is None:
                return None
            if kept.outcome is OutcomeKind.ABORTED and not kept.phases_ms and is_forwarded(txn):
                return replace(kept, **_ONE_ATTEMPT)
            if running or kept.outcome is not None:
                return kept
            return replace(kept, **_FORGOTTEN)

        told = from_history(txn, *found)
        if kept is None:
            return told
        if kept.outcome is OutcomeKind.COMMITTED:
            return kept
        return replace(told, phases_ms=kept.phases_ms, votes=told.votes or kept.votes)


def _decoded(report: TransactionReport) -> TransactionRecord | None:
    try:
        return msgspec.json.decode(report.record, type=TransactionRecord) if report.record else None
    except msgspec.MsgspecError:
        return None
