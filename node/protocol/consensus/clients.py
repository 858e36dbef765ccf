"""The clients that wait for changes of one repository, and the answer that each of them gets.

A request waits in one of three places:

- In the queue, until it is part of a change. Nothing was sent yet, so it can be refused at any
  time.
- In a ``Doubt``. Its change was proposed, and the outcome is uncertain. A client that has waited
  long enough gets ``unknown``. The doubt stays until history or a blocking set determines the
  outcome (C5, C6).
- In a ``PendingAnswer``. Its change is decided. The answer waits a moment so that it can name all
  voters.

The coordinator reports what happens to each change. The only effects that this module returns are
answers to clients.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import chain

from node.protocol.consensus.batch import Batch, Pending, form
from node.protocol.consensus.outcome import OutcomeKind, Shortfall
from node.protocol.consensus.proposal import Proposal, outcome, refusal, shortfall
from node.protocol.consensus.reach import Reach
from node.protocol.consensus.recent_keys import RecentKeys
from node.protocol.effects import Answer
from node.protocol.events import Committed
from node.protocol.messages import Vote
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.timing import Timing

QUEUE_MAX = 1024
"""The maximum number of requests that may wait for one repository.
Further requests are refused at once."""

_LATE = Reason.WAITED_TOO_LONG.worded(
    "waited too long for other changes of this repository; nothing was sent"
)
_FULL = Reason.OVERLOADED.worded(f"{QUEUE_MAX} requests are already waiting for this repository")


@dataclass(slots=True)
class Doubt:
    """A change proposed by this node whose outcome is not certain yet.
    The doubt can persist across many ballots and owners."""

    change: Change
    pendings: list[Pending]
    proposal: Proposal
    """The first proposal of this change. Clients are shown the votes on this proposal."""
    reason: str | Shortfall = ""
    fruitless: bool = False
    """Whether the change was abandoned because no quorum answered.
    If so, an immediate retry would not help."""


@dataclass(slots=True)
class PendingAnswer:
    """An answer to the clients of a decided change, delayed briefly for the remaining votes."""

    proposal: Proposal
    pendings: list[Pending]
    certificate: Certificate | None
    answer_at: float

    def due(self, reach: Reach, now: float) -> bool:
        """Whether every live voter has voted, or the grace period for votes has ended."""
        awaited = set(reach.peers) - set(self.proposal.yes) - set(self.proposal.noes)
        return not awaited or now >= self.answer_at


class Clients:
    """The clients of one coordinator. Methods return the answers that are due, in order."""

    def __init__(self, reach: Reach, timing: Timing) -> None:
        self.doubt: Doubt | None = None
        self._reach = reach
        self._timing = timing
        self._queue: list[Pending] = []
        self._pending_answers: list[PendingAnswer] = []

    @property
    def queued(self) -> bool:
        """Whether a request waits for the next change."""
        return bool(self._queue)

    @property
    def undecided(self) -> bool:
        """Whether a request waits for the next change, or for the outcome of the last one."""
        return bool(self._queue or self.doubt)

    @property
    def shared(self) -> bool:
        """Whether any undecided request may be delegated to another voter, or was received from
        another voter (C9)."""
        pendings = chain(self._queue, self.doubt.pendings if self.doubt else ())
        return any(each.submitted.may_delegate or each.from_peer for each in pendings)

    @property
    def waiting(self) -> bool:
        """Whether any request is waiting, even if it only waits for its answer to be sent."""
        return bool(self._queue or self.doubt or self._pending_answers)

    # ------------------------------------------------------------ the queue

    def add(self, pending: Pending) -> list[Answer]:
        if len(self._queue) >= QUEUE_MAX:
            return [self.refuse(pending, _FULL)]
        self._queue.append(pending)
        return []

    def refuse(
        self, pending: Pending, reason: str | Shortfall, kind: OutcomeKind = OutcomeKind.ABORTED
    ) -> Answer:
        """Refuses a request that has not been sent to any voter."""
        told = refusal(kind, pending, reason, self._reach.voters, self._reach.quorum)
        return Answer(pending.submitted.request.txn, told)

    def refuse_queue(self, reason: str) -> list[Answer]:
        queue = self._queue
        self._queue = []
        return [self.refuse(pending, reason) for pending in queue]

    def fail_fast(self) -> list[Answer]:
        """Refuses requests that cannot reach their quorum, before anything is sent (C8). The quorum
        is never reduced, but a handover needs only a majority (P10)."""
        reach = self._reach
        if reach.alive >= reach.quorum:
            return []
        gone = tuple(node for node in reach.voters.others(reach.me) if node in reach.suspected)
        reason = Shortfall(reach.alive, reach.quorum, gone)
        majority = reach.alive >= reach.voters.majority
        self._queue, hopeless = _split(
            self._queue, lambda each: majority and each.submitted.kind is ChangeKind.HANDOVER
        )
        return [self.refuse(pending, reason) for pending in hopeless]

    def put_back(self, pending: Pending) -> None:
        """Returns a request that cannot be proposed yet to the front of the queue."""
        self._queue.insert(0, pending)

    def take(self, wanted: Callable[[Pending], bool]) -> list[Pending]:
        """Removes and returns the queued requests that satisfy ``wanted``."""
        taken, self._queue = _split(self._queue, wanted)
        return taken

    def withdraw(self, txn: TxnId) -> list[Answer]:
        """Refuses a queued request whose client has left.
        If it is in doubt, it is refused when it returns to the queue."""
        for pending in chain(self._queue, self.doubt.pendings if self.doubt else ()):
            if pending.submitted.request.txn == txn:
                pending.withdrawn = True
        return self._refuse_withdrawn()

    def _refuse_withdrawn(self) -> list[Answer]:
        taken = self.take(lambda each: each.withdrawn)
        return [
            self.refuse(pending, "the request was withdrawn; nothing was sent") for pending in taken
        ]

    def proposes(self, txn: TxnId) -> bool:
        """Whether the request is part of the change in doubt."""
        if self.doubt is None:
            return False
        return any(each.submitted.request.txn == txn for each in self.doubt.pendings)

    def retry(self, pending: Pending) -> list[Answer]:
        """Queues a retry of a request that was delegated but not committed."""
        answers = self.add(pending)
        answers += self._refuse_withdrawn()
        answers += self.fail_fast()
        return answers

    def next_batch(
        self, register: Register, keys: RecentKeys, now: float
    ) -> tuple[Batch, list[Answer]]:
        """Forms the next change from the queue, and refuses requests that cannot join it (C1)."""
        least_s = self._timing.prepare_s * 0.2
        answers = self._refuse_withdrawn()
        fresh, late = _split(
            self._queue, lambda pending: pending.submitted.deadline_at - now >= least_s
        )
        answers += (self.refuse(each, _LATE) for each in late)

        # A batch uses its earliest deadline, and a large request needs its own deadline.
        for pending in fresh:
            if pending.submitted.request.update_count > self._timing.updates_in_time:
                pending.alone = True
        batch = form(register, fresh, keys)
        self._queue = batch.left
        answers += (
            self.refuse(pending, reason, OutcomeKind.REJECTED) for pending, reason in batch.rejected
        )
        return batch, answers

    # ------------------------------------------------------------ the change in doubt

    def on_proposed(self, change: Change, pendings: list[Pending], proposal: Proposal) -> None:
        self.doubt = Doubt(change, pendings, proposal)

    def on_not_accepted(self) -> None:
        """Requeues the requests of a change that was neither sent nor accepted by this node."""
        if self.doubt is not None:
            requeued = [each if each.from_peer else each.again() for each in self.doubt.pendings]
            self._queue = requeued + self._queue
            self.doubt = None

    def on_given_up(self, proposal: Proposal) -> None:
        """Records that ``proposal`` missed its quorum.
        The outcome is uncertain until the voters accept "no change" (C5)."""
        if self.doubt is not None:
            self.doubt.reason = shortfall(proposal, self._reach)
            self.doubt.fruitless = True

    def on_committed(self, event: Committed, counted: Proposal | None, now: float) -> list[Answer]:
        """Resolves the change in doubt by comparing it with the change committed at
        ``base.version + 1`` (C6). If this node has just decided the committed change, ``counted``
        is the winning proposal, and the answer waits for more votes."""
        doubt = self.doubt
        self.grant_time(self._queue, now)
        if doubt is None or event.change.base.version < doubt.change.base.version:
            return []
        if event.change.base.version > doubt.change.base.version:
            return self._skipped(doubt)
        if event.change.position != doubt.change.position:
            version = event.register.position.version
            doubt.reason = doubt.reason or f"another change took its place at version {version}"
            self.grant_time(doubt.pendings, now)
            return self.on_aborted(now)

        self.doubt = None
        answer_at = now
        if counted and event.change.kind is not ChangeKind.HANDOVER:
            answer_at += self._timing.grace_s
        self._pending_answers.append(
            PendingAnswer(counted or doubt.proposal, doubt.pendings, event.certificate, answer_at)
        )
        return []

    def _skipped(self, doubt: Doubt) -> list[Answer]:
        """Answers ``unknown``, because a snapshot skipped the deciding version (K9).
        No proposal can settle the doubt now."""
        self.doubt = None
        reason = (
            f"this node has skipped version {doubt.change.position.version}, "
            "which determines the outcome"
        )
        return [
            self._answer(OutcomeKind.UNKNOWN, each, doubt.proposal, reason)
            for each in doubt.pendings
            if not each.answered
        ]

    def grant_time(self, pendings: list[Pending], now: float) -> None:
        """Extends the requests' deadlines, but not beyond each client's own limit.
        A quorum was working at ``now`` (C14)."""
        for pending in pendings:
            submitted = pending.submitted
            prepare_s = self._timing.of(submitted.request).prepare_s
            deadline_at = min(now + prepare_s, submitted.patient_until)
            if deadline_at > submitted.deadline_at:
                pending.submitted = replace(submitted, deadline_at=deadline_at)

    def on_working(self, now: float) -> None:
        self.grant_time(self._queue, now)
        if self.doubt:
            self.grant_time(self.doubt.pendings, now)

    def on_yes(self, sender: NodeId, vote: Vote) -> None:
        """Records a late yes vote, so that the answer for a decided change can name that voter."""
        for answer in self._pending_answers:
            if vote.ballot == answer.proposal.ballot:
                answer.proposal.yes[sender] = vote

    def on_aborted(self, now: float) -> list[Answer]:
        """Handles the confirmed abort of the change in doubt. Requests that may still succeed are
        tried again as a new change with a new id, within their deadline (C1, C6)."""
        doubt = self.doubt
        self.doubt = None
        if doubt is None:
            return []
        refused_by_vote = bool(doubt.proposal.noes)
        hopeful = not doubt.fruitless or (refused_by_vote and len(doubt.pendings) > 1)

        def may_retry(pending: Pending) -> bool:
            if pending.answered or pending.from_peer:
                return False
            return hopeful and pending.submitted.deadline_at > now

        retried, aborted = _split(doubt.pendings, may_retry)
        self._queue = [pending.again(alone=refused_by_vote) for pending in retried] + self._queue
        answers = [
            self._answer(OutcomeKind.ABORTED, each, doubt.proposal, doubt.reason)
            for each in aborted
        ]
        answers += self.fail_fast()
        return answers

    # ------------------------------------------------------------ time

    def on_time(self, now: float, why_queued: Callable[[], str]) -> list[Answer]:
        """Returns the answers that are due.
        ``why_queued`` describes what the queued requests are waiting for."""
        answers = self._answer_decided(now) if self._pending_answers else []
        if self._queue:
            answers += self._refuse_late(now, why_queued)
        if self.doubt:
            answers += self._admit_doubt(self.doubt, now)
        return answers

    @property
    def deadlines(self) -> list[float]:
        """Returns the times at which ``on_time`` has work to do."""
        times = []
        for answer in self._pending_answers:
            times.append(answer.answer_at)
        for pending in self._queue:
            times.append(pending.submitted.deadline_at)
        for pending in self.doubt.pendings if self.doubt else ():
            if not pending.answered:
                times.append(pending.unknown_at(self._timing))
        return times

    def _answer_decided(self, now: float) -> list[Answer]:
        due, self._pending_answers = _split(
            self._pending_answers, lambda answer: answer.due(self._reach, now)
        )
        return [
            self._answer(OutcomeKind.COMMITTED, pending, answer.proposal, "", answer.certificate)
            for answer in due
            for pending in answer.pendings
        ]

    def _refuse_late(self, now: float, why_queued: Callable[[], str]) -> list[Answer]:
        late, self._queue = _split(
            self._queue, lambda pending: now >= pending.submitted.deadline_at
        )
        return [self.refuse(pending, why_queued()) for pending in late]

    def _admit_doubt(self, doubt: Doubt, now: float) -> list[Answer]:
        """Answers ``unknown`` to each client that has waited long enough for the outcome (C5)."""
        answers: list[Answer] = []
        for pending in doubt.pendings:
            if not pending.answered and now >= pending.unknown_at(self._timing):
                pending.answered = True
                reason = doubt.reason or shortfall(doubt.proposal, self._reach)
                answers.append(self._answer(OutcomeKind.UNKNOWN, pending, doubt.proposal, reason))

        # A delegated request needs no second answer: its sender resolves an unknown outcome itself.
        doubt.pendings = [each for each in doubt.pendings if not (each.answered and each.from_peer)]
        return answers

    def _answer(
        self,
        kind: OutcomeKind,
        pending: Pending,
        proposal: Proposal,
        reason: str | Shortfall,
        certificate: Certificate | None = None,
    ) -> Answer:
        told = outcome(kind, pending, proposal, self._reach, reason=reason, certificate=certificate)
        return Answer(pending.submitted.request.txn, told)


def _split[T](things: list[T], holds: Callable[[T], bool]) -> tuple[list[T], list[T]]:
    """Splits the items into those that satisfy the predicate, and the rest."""
    matching: list[T] = []
    rest: list[T] = []
    for thing in things:
        if holds(thing):
            matching.append(thing)
        else:
            rest.append(thing)
    return matching, rest
