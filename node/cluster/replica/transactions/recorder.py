"""Records this node's client transactions: outcome, votes, and how long each phase took.

A record is in memory while its transaction runs, and in the journal afterwards. Every node's
history contains all committed transactions. These records also cover the uncommitted ones, but
exist only on the node that received the request.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace

import structlog
from cachetools import FIFOCache

from node.cluster.replica.transactions.report import Report
from node.cluster.replica.transactions.times import BallotTimes, Stopwatch, with_times
from node.common.ports.errors import StorageError
from node.common.ports.journal import Journal, TransactionRecord
from node.common.ports.system import Clock
from node.protocol.consensus.acceptor import AcceptOp
from node.protocol.consensus.outcome import DELEGATED, Outcome, OutcomeKind, VoterReport
from node.protocol.messages import HistoryEntry, Refused, Vote
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import MAINTENANCE, Change, ChangeKind, Request
from node.protocol.model.ids import Ballot, NodeId, RepoId, TxnId

RUNNING_MAX = 100_000
BALLOTS_MAX = 1024
"""The number of recent ballots for which vote timings are kept."""
ANSWERED_MAX = 200

_MAINTENANCE = frozenset(kind.value for kind in MAINTENANCE)

log = structlog.get_logger()


@dataclass(slots=True)
class _Running:
    record: TransactionRecord
    watch: Stopwatch
    times: BallotTimes | None = None
    """The times of the last ballot that included the transaction."""
    last_try: tuple[TxnId, int] | None = None
    """The transaction ID and ``Base`` version of the last ballot or delegation."""
    delegated: bool = False
    delegated_to_owner: bool = False
    """Whether the current attempt was delegated to the round's owner.
    The owner may propose it on any base version (C9)."""
    from_peer: bool = False
    """Whether this node received the request from another voter.
    If so, that voter records and counts the transaction."""


class Transactions:
    """Records of the transactions that this node received."""

    def __init__(
        self,
        journal: Journal,
        clock: Clock,
        report: Report,
        on_end: Callable[[TransactionRecord], None] | None,
    ) -> None:
        """``on_end`` is called with each transaction's record when its client is answered."""
        self._on_end = on_end
        self.recent_commits = deque[tuple[TxnId, int, Mapping[str, float]]](maxlen=ANSWERED_MAX)
        """The ID, submission time and phase durations of the latest committed transactions, for the
        status page."""
        self.refused: deque[tuple[TxnId, RepoId]] = deque(maxlen=ANSWERED_MAX)
        """The latest transactions that were not committed."""
        self._report = report
        self._journal = journal
        self._clock = clock
        self._running: dict[TxnId, _Running] = {}
        self._ballots: FIFOCache[tuple[RepoId, int, int], BallotTimes] = FIFOCache(BALLOTS_MAX)
        """The times of recent ballots, keyed by repository, round and attempt."""

    @property
    def clients_wait(self) -> bool:
        """Whether a client's write is under way, or was submitted within the last second."""
        if self.recent_commits:
            _, submitted_at_ms, _ = self.recent_commits[-1]
            if self._clock.wall_ms() - submitted_at_ms < 1000:
                return True
        return any(each.record.kind not in _MAINTENANCE for each in self._running.values())

    def running(self, txn: TxnId) -> TransactionRecord | None:
        """Return a running transaction's record.
        Ignore requests from other voters, whose clients may have an answer by now."""
        running = self._running.get(txn)
        if running is None or running.from_peer:
            return None
        return replace(running.record, phases_ms=dict(running.watch.phases_ms))

    # ------------------------------------------------------------ while it runs, in this order

    def begin(
        self,
        repository: RepoId,
        kind: ChangeKind,
        request: Request,
        watch: Stopwatch | None = None,
        *,
        from_peer: bool = False,
    ) -> None:
        """Start recording a request that is about to be submitted.
        ``watch`` holds the timings of the earlier phases."""
        record = _record(repository, kind, request)
        if not from_peer:
            self._journal.keep_transaction(record)
        if len(self._running) < RUNNING_MAX:
            watch = watch or Stopwatch("queue", self._clock.now())
            self._running[request.txn] = _Running(record, watch, from_peer=from_peer)

    def delegated(self, txn: TxnId) -> None:
        """Record that a voter is taking over the transaction.
        That voter will count it in its own metrics (P15)."""
        if (running := self._running.get(txn)) is not None:
            running.delegated = True
            running.times = None

    def delegated_to_owner(self, txn: TxnId, version: int) -> None:
        """Record that this attempt is being sent to the round's owner.
        ``version`` is this node's current version (C9)."""
        self._report.delegations += 1
        running = self._running.get(first_try(txn))
        if running is not None:
            running.delegated_to_owner = True
            running.times = None
            running.last_try = (txn, DELEGATED + version)
            running.watch.enter("prepare", self._clock.now())

    def with_vote_times(self, txn: TxnId, outcome: Outcome) -> Outcome:
        """Add the vote timings to an outcome, so that the voter that delegated the request can
        record them."""
        running = self._running.get(txn)
        if running and running.times:
            return replace(outcome, votes=with_times(outcome.votes, running.times.heard))
        return outcome

    def proposed(self, op: AcceptOp) -> None:
        """Record that this node starts writing its own proposal.
        If it proposes "no change", the last attempt is abandoned."""
        ballot = op.ballot
        now = self._clock.now()
        if op.change is None:
            given_up = self._ballots.get((op.repository, ballot.round, ballot.attempt - 1))
            if given_up is not None:
                given_up.close("abort", now)
            return
        times = self._ballots[op.repository, ballot.round, ballot.attempt] = BallotTimes([], now)
        for request in op.change.requests:
            running = self._running.get(first_try(request.txn))
            if running is not None:
                running.watch.enter("prepare", now)
                running.times = times
                running.last_try = (request.txn, op.base.version)
                running.delegated_to_owner = False
                times.watches.append(running.watch)

    def accepted(self, op: AcceptOp, disk_s: float, *, sent: bool) -> None:
        """Record that this node has written its own proposal."""
        times = self._ballots.get((op.repository, op.ballot.round, op.ballot.attempt))
        if times is not None:
            times.accepted(op.ballot.node, disk_s, self._clock.now(), sent=sent)

    def on_reply(self, peer: NodeId, reply: Vote | Refused) -> None:
        """Record a peer's reply to a prepare, even after the transactions have ended. Ignore a
        duplicate, and the reply to a claim or an abort."""
        times = self._ballots.get((reply.repository, reply.ballot.round, reply.ballot.attempt))
        if times is None:
            return
        report = times.record_reply(peer, reply, self._clock.now())
        if report is None:
            return
        self._report.heard(peer, reply, report.after_ms or 0.0)
        for record in times.incomplete:
            self._keep(replace(record, votes=with_times(record.votes, times.heard)))

    def decided(self, repository: RepoId, ballot: Ballot) -> None:
        """Record that this node has counted a quorum."""
        times = self._ballots.get((repository, ballot.round, ballot.attempt))
        if times is not None:
            times.close("decide", self._clock.now())

    def committed(self, requests: Iterable[Request]) -> None:
        """Move committed requests to the ``answer`` phase, whichever node decided them."""
        if self._running:
            for request in requests:
                running = self._running.get(first_try(request.txn))
                if running is not None:
                    if running.delegated_to_owner:
                        # Record the "decide" phase, although another node made the decision.
                        running.watch.enter("decide", self._clock.now())
                    running.watch.enter("answer", self._clock.now())

    def last_try(self, submitted: TxnId) -> tuple[TxnId, int | None] | None:
        """Return the ID and base version of the last proposal or delegation. All earlier attempts
        were aborted (C6). If nothing was sent, the version is ``None``. If the transaction is not
        running or was delegated (P15), return ``None``."""
        running = self._running.get(submitted)
        if running is None or running.delegated:
            return None
        return running.last_try or (submitted, None)

    def end(self, submitted: TxnId, outcome: Outcome) -> TransactionRecord | None:
        """Finish a transaction's record with the outcome that the client receives. This happens
        exactly once per record. Return ``None`` if the transaction is no longer running. The caller
        must then call ``end_again``."""
        running = self._running.pop(submitted, None)
        if running is None:
            return None
        if running.from_peer:
            return running.record

        running.watch.enter("", self._clock.now())
        times = running.times
        record = self._end(
            running.record, dict(running.watch.phases_ms), times.heard if times else {}, outcome
        )
        if times and len(times.heard) < outcome.voters and _awaits_a_vote(record):
            times.incomplete.append(record)

        if record.kind in _MAINTENANCE or (running.delegated and outcome.votes):
            return record  # the transaction is not a client's write, or another node reports it
        self._report.ended(record.repository, outcome, running.watch.phases_ms)
        if outcome.kind is OutcomeKind.COMMITTED:
            self.recent_commits.append((record.txn, record.submitted_at_ms, record.phases_ms))
        else:
            self.refused.append((record.txn, record.repository))
        if self._on_end is not None:
            self._on_end(record)
        return record

    # ------------------------------------------------------------ afterwards

    async def end_again(self, submitted: TxnId, outcome: Outcome) -> None:
        """Record the final outcome of a transaction after its client was told ``unknown``."""
        record = await self._journal.transaction(submitted)
        if record is not None:
            heard = {vote.node: vote for vote in record.votes if vote.after_ms is not None}
            self._end(record, record.phases_ms, heard, outcome)

    def _end(
        self,
        record: TransactionRecord,
        phases_ms: Mapping[str, float],
        heard: Mapping[NodeId, VoterReport],
        outcome: Outcome,
    ) -> TransactionRecord:
        """Store the finished record, and return it with the transaction ID that the client sees."""
        submitted = record.txn
        settles = record.outcome is OutcomeKind.UNKNOWN and outcome.settled
        told = record = replace(
            record,
            outcome=outcome.kind,
            reason=outcome.reason,
            position=outcome.position,
            ballot=str(outcome.certificate.ballot) if outcome.certificate else record.ballot,
            quorum=outcome.quorum,
            votes=with_times(outcome.votes, heard),
            rejections=outcome.rejections,
            reason_code=outcome.reason_code,
            ref_codes=outcome.ref_codes,
            phases_ms=phases_ms,
            settled_at_ms=self._clock.wall_ms() if settles else record.settled_at_ms,
            settled_by="its coordinator" if settles else record.settled_by,
        )
        if outcome.txn != submitted:
            told = replace(record, txn=outcome.txn, retry_of=submitted)
            self._keep(told)
            record = replace(
                record,
                reason=f"{record.reason or outcome.kind.value}; tried again as {outcome.txn}",
            )
        self._keep(record)
        return told

    async def settle(
        self, change: Change, kind: OutcomeKind, by: str, certificate: Certificate | None = None
    ) -> None:
        """Record the outcome of transactions that no client is waiting for. It comes from history
        or from a settled doubt.

        Definite aborts are recorded even for other nodes' transactions. History contains no aborts,
        and the node that received the request may be gone or may never learn of the abort.
        """
        for request in change.requests:
            submitted = first_try(request.txn)
            if submitted in self._running:
                continue
            first = await self._journal.transaction(submitted)
            record = first
            if submitted != request.txn:
                record = await self._journal.transaction(request.txn)
            if record is None and first is not None:
                record = replace(first, txn=request.txn, retry_of=submitted, outcome=None)
            if record is None and kind is OutcomeKind.ABORTED:
                record = _record(change.repository, change.kind, request)
            if record is None or certain(record):
                continue

            told = self._settled(record, change, kind, by, certificate)
            self._keep(told)
            if submitted != request.txn and first is not None and not certain(first):
                reason = f"{kind.value}; tried again as {request.txn}"
                self._keep(replace(told, txn=submitted, retry_of=None, reason=reason))

    def _keep(self, record: TransactionRecord) -> None:
        """Store a record on a best-effort basis.
        It is only informational, and the client gets its outcome regardless."""
        try:
            self._journal.keep_transaction(record)
        except StorageError as error:
            log.warning(
                "outcome of a transaction not recorded", transaction=record.txn, error=str(error)
            )

    def _settled(
        self,
        record: TransactionRecord,
        change: Change,
        kind: OutcomeKind,
        by: str,
        certificate: Certificate | None,
    ) -> TransactionRecord:
        votes = record.votes
        if certificate:
            votes = tuple(VoterReport(vote.node, "yes") for vote in certificate.votes)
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
    return record.outcome not in (None, OutcomeKind.UNKNOWN)


def _awaits_a_vote(record: TransactionRecord) -> bool:
    silent = any(vote.vote == "no answer" and not vote.reason for vote in record.votes)
    return silent and record.outcome is OutcomeKind.COMMITTED


def _record(repository: RepoId, kind: ChangeKind, request: Request) -> TransactionRecord:
    return TransactionRecord(
        request.txn, repository, kind.value, request.node, request.actor, request.at_ms
    )


def first_try(txn: TxnId) -> TxnId:
    """Strip the retry suffix from a transaction ID: ``20261123-ab12.3`` becomes ``20261123-ab12``
    (C6)."""
    return TxnId(txn.partition(".")[0])


def from_history(txn: TxnId, repository: RepoId, entry: HistoryEntry) -> TransactionRecord:
    """Build a committed transaction's record from its history entry.
    ``txn`` may be the ID of its first attempt."""
    request = next(
        request for request in entry.change.requests if txn in (request.txn, first_try(request.txn))
    )
    certificate = entry.certificate
    record = replace(
        _record(repository, entry.change.kind, request),
        txn=txn,
        outcome=OutcomeKind.COMMITTED,
        position=entry.change.position,
        settled_at_ms=entry.committed_at_ms,
    )
    if not certificate:
        return record
    return replace(
        record,
        ballot=str(certificate.ballot),
        quorum=certificate.quorum,
        votes=tuple(VoterReport(vote.node, "yes") for vote in certificate.votes),
        settled_by=f"decided by {certificate.ballot.node} at ballot {certificate.ballot}",
    )
