"""Records this node's client transactions: outcome, votes, and how long each phase took.

A record is in memory while its transaction runs, and in the journal afterwards. History has every committed transaction on
every node. These records have the others too, but only on the node that received the request.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

import structlog

from node.ports.errors import StorageError
from node.ports.journal import Journal, TransactionRecord
from node.ports.surroundings import Clock
from node.protocol.change import Change, ChangeKind, Request
from node.protocol.ids import RepoId, TxnId
from node.protocol.messages import HistoryEntry
from node.protocol.outcome import Outcome, OutcomeKind, VoterReport

RUNNING_MAX = 100_000

log = structlog.get_logger()


@dataclass(slots=True)
class _Running:
    record: TransactionRecord
    marked_at: float
    phases_ms: dict[str, float] = field(default_factory=dict)

    def mark(self, phase: str, now: float) -> None:
        self.phases_ms[phase] = round(self.phases_ms.get(phase, 0.0) + (now - self.marked_at) * 1000, 3)
        self.marked_at = now


class Transactions:
    """Records of the transactions that this node received."""

    def __init__(self, journal: Journal, clock: Clock) -> None:
        self._journal = journal
        self._clock = clock
        self._running: dict[TxnId, _Running] = {}

    def running(self, txn: TxnId) -> TransactionRecord | None:
        running = self._running.get(txn)
        return replace(running.record, phases_ms=dict(running.phases_ms)) if running else None

    def begin(self, repository: RepoId, kind: ChangeKind, request: Request) -> None:
        """A client's request is about to be submitted."""
        record = _record(repository, kind, request)
        self._journal.keep_transaction(record)
        if len(self._running) < RUNNING_MAX:
            self._running[request.txn] = _Running(record, self._clock.now())

    def mark(self, phase: str, requests: Iterable[Request]) -> None:
        """``phase`` of these requests ends now."""
        if not self._running:
            return
        now = self._clock.now()
        for request in requests:
            if (running := self._running.get(first_try(request.txn))) is not None:
                running.mark(phase, now)

    def end(self, submitted: TxnId, outcome: Outcome) -> bool:
        """The client gets ``outcome``. False if the transaction is not running any more: then call ``end_again``."""
        running = self._running.pop(submitted, None)
        if running is not None:
            if outcome.sent and outcome.kind is not OutcomeKind.COMMITTED:
                running.mark("abort", self._clock.now())
            self._end(running.record, running.phases_ms, outcome)
        return running is not None

    async def end_again(self, submitted: TxnId, outcome: Outcome) -> None:
        """The client got ``unknown``, and now the outcome is settled."""
        if (record := await self._journal.transaction(submitted)) is not None:
            self._end(record, record.phases_ms, outcome)

    def _end(self, record: TransactionRecord, phases_ms: Mapping[str, float], outcome: Outcome) -> None:
        submitted = record.txn
        was_unknown = record.outcome is OutcomeKind.UNKNOWN
        record = replace(
            record,
            outcome=outcome.kind,
            reason=outcome.reason,
            position=outcome.position,
            ballot=str(outcome.certificate.ballot) if outcome.certificate else record.ballot,
            quorum=outcome.quorum,
            votes=outcome.votes,
            rejections=outcome.rejections,
            phases_ms=phases_ms,
            settled_at_ms=self._clock.wall_ms() if was_unknown and outcome.settled else record.settled_at_ms,
            settled_by="its coordinator" if was_unknown and outcome.settled else record.settled_by,
        )
        if outcome.txn != submitted:
            self._keep(replace(record, txn=outcome.txn, retry_of=submitted))
            record = replace(record, reason=f"{record.reason or outcome.kind.value}; tried again as {outcome.txn}")
        self._keep(record)

    async def settle(self, change: Change, kind: OutcomeKind, by: str, entry: HistoryEntry | None = None) -> None:
        """Record the outcome of transactions whose clients no longer wait, from history or from a settled doubt.

        A certain abort is also recorded for transactions of other nodes: it is in no history, and the node that received the
        request may be gone, or may never learn of it.
        """
        for request in change.requests:
            submitted = first_try(request.txn)
            if submitted in self._running:
                continue
            first = await self._journal.transaction(submitted)
            record = first if submitted == request.txn else await self._journal.transaction(request.txn)
            if record is None and first is not None:
                record = replace(first, txn=request.txn, retry_of=submitted, outcome=None)
            if record is None and kind is OutcomeKind.ABORTED:
                record = _record(change.repository, change.kind, request)
            if record is None or certain(record):
                continue
            told = self._told(record, change, kind, by, entry)
            self._keep(told)
            if submitted != request.txn and first is not None and not certain(first):
                reason = f"{kind.value}; tried again as {request.txn}"
                self._keep(replace(told, txn=submitted, retry_of=None, reason=reason))

    def _keep(self, record: TransactionRecord) -> None:
        """For people only: the client has its outcome, even if the disk refuses this."""
        try:
            self._journal.keep_transaction(record)
        except StorageError as error:
            log.warning("outcome of a transaction not recorded", txn=record.txn, error=str(error))

    def _told(
        self, record: TransactionRecord, change: Change, kind: OutcomeKind, by: str, entry: HistoryEntry | None
    ) -> TransactionRecord:
        certificate = entry.certificate if entry else None
        votes = tuple(VoterReport(vote.node, "yes") for vote in certificate.votes) if certificate else record.votes
        return replace(
            record,
            outcome=kind,
            position=change.position if kind is OutcomeKind.COMMITTED else None,
            votes=votes,
            quorum=certificate.quorum if certificate else record.quorum,
            ballot=str(certificate.ballot) if certificate else record.ballot,
            settled_at_ms=self._clock.wall_ms(),
            settled_by=by,
        )


def certain(record: TransactionRecord) -> bool:
    """Whether its outcome is final."""
    return record.outcome not in (None, OutcomeKind.UNKNOWN)


def _record(repository: RepoId, kind: ChangeKind, request: Request) -> TransactionRecord:
    return TransactionRecord(request.txn, repository, kind.value, request.node, request.actor, request.at_ms)


def first_try(txn: TxnId) -> TxnId:
    """``20261123-ab12.3`` was tried again from ``20261123-ab12`` (docs/rules.md, C6)."""
    return TxnId(txn.partition(".")[0])


def from_history(txn: TxnId, repository: RepoId, entry: HistoryEntry) -> TransactionRecord:
    """The record of a committed transaction that any node can give."""
    request = next(request for request in entry.change.requests if request.txn == txn)
    certificate = entry.certificate
    return TransactionRecord(
        txn,
        repository,
        entry.change.kind.value,
        request.node,
        request.actor,
        request.at_ms,
        OutcomeKind.COMMITTED,
        position=entry.change.position,
        ballot=str(certificate.ballot) if certificate else "",
        quorum=certificate.quorum if certificate else 0,
        votes=tuple(VoterReport(vote.node, "yes") for vote in certificate.votes) if certificate else (),
        settled_at_ms=entry.committed_at_ms,
        settled_by=f"decided by {certificate.ballot.node} at ballot {certificate.ballot}" if certificate else "",
    )
