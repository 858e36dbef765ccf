"""At a busy repository, a voter delegates its requests to the owner of the round instead of taking
turns (C9–C11).

``Delegations`` runs on the sender, and ``Intake`` on the owner. Only one node at a time may propose
a request. The sender takes a request back only if the owner reports that it will never commit the
request, or after ending the owner's round (a *recall*).
"""

from dataclasses import dataclass, field, replace

from node.protocol.consensus.activity import Activity
from node.protocol.consensus.batch import Pending
from node.protocol.consensus.clients import QUEUE_MAX, Clients
from node.protocol.consensus.outcome import Outcome, OutcomeKind, VoterReport
from node.protocol.consensus.proposal import refusal
from node.protocol.consensus.reach import Reach
from node.protocol.effects import Answer, DelegateToOwner
from node.protocol.events import Committed, Returned
from node.protocol.model.change import Request
from node.protocol.model.ids import Ballot, NodeId, TxnId
from node.protocol.timing import Timing

INTAKE_MAX = 2048
"""How many delegated requests a round's owner tracks.
It refuses any more, so that another node claims the next round."""


@dataclass(slots=True)
class Intake:
    """The requests that were delegated to this process since it claimed ``first_round``."""

    first_round: int
    taken: set[TxnId] = field(default_factory=set)


@dataclass(slots=True)
class Outstanding:
    """A request delegated to the node ``owner``, which may now propose it."""

    pending: Pending
    owner: NodeId
    recall_at: float
    recall_by: float
    """The upper limit for ``recall_at``, in case the owner proposes other changes but has not
    received this request."""
    transit_s: float = 0.0
    """How long the request may need to reach the owner (C16)."""
    recalled: bool = False
    committed: Outcome | None = None
    """The outcome found in history.
    It is only a fallback, because the owner's answer also includes the votes and reasons."""

    @property
    def due_at(self) -> float:
        """The time at which the request is recalled if the owner has not answered."""
        return min(self.recall_at, self.pending.submitted.deadline_at)


class Delegations:
    """The requests that one coordinator has delegated.
    Methods return the effects that are due, in order."""

    def __init__(self, clients: Clients, reach: Reach, activity: Activity, timing: Timing) -> None:
        self._activity = activity
        self._clients = clients
        self._reach = reach
        self._timing = timing
        self._delegated: list[Outstanding] = []

    @property
    def waiting(self) -> bool:
        return bool(self._delegated)

    @property
    def recalling(self) -> bool:
        """Whether any request is being recalled, so that this node must end the owner's round."""
        return any(each.recalled for each in self._delegated)

    def send(self, owner: Ballot, now: float) -> list[DelegateToOwner]:
        """Delegates the queued requests to the owner of this ballot's round.
        No request goes to the same round twice (C9)."""
        if self.recalling or len(self._delegated) >= QUEUE_MAX:
            return []

        def may_send(pending: Pending) -> bool:
            if pending.alone or pending.withdrawn:
                return False
            return pending.submitted.may_delegate and pending.delegated_in < owner.round

        taken = self._clients.take(may_send)
        effects = []
        # The requests share one link, so each may wait for all earlier ones (C16).
        backlog_s = sum(each.transit_s for each in self._delegated) if taken else 0.0
        for pending in taken:
            request = pending.submitted.request
            transit_s = self._activity.transit_s(request)
            backlog_s += transit_s
            if backlog_s:
                self._clients.grant_time([pending], now + backlog_s)
            recall_at = self._recall_at(now) + self._timing.extra_s(request) + backlog_s
            recall_by = max(recall_at, now + self._timing.prepare_s + backlog_s)
            pending.delegated_in = owner.round
            self._delegated.append(
                Outstanding(pending, owner.node, recall_at, recall_by, transit_s)
            )
            submitted = replace(pending.submitted, tries=pending.tries)
            effects.append(DelegateToOwner(owner.node, owner.round, pending.txn, submitted))
        return effects

    def on_progress(self, now: float) -> None:
        """Postpones the recalls, because another node is still proposing changes."""
        for each in self._delegated:
            if not each.committed:
                each.recall_at = max(each.recall_at, min(self._recall_at(now), each.recall_by))

    def on_working(self, now: float) -> None:
        """Gives the delegated requests more time, because a quorum was working at ``now`` (C14)."""
        self._clients.grant_time([each.pending for each in self._delegated], now)

    def on_keepalive(self, now: float) -> None:
        """Postpones all recalls, because the round is slow. A recall would only make it slower."""
        for each in self._delegated:
            each.recall_by = max(self._recall_at(now), now + self._timing.prepare_s)
        self.on_progress(now)

    def withdraw(self, txn: TxnId) -> None:
        """Recalls a request whose client has left, or the owner would still propose it."""
        for each in self._delegated:
            if each.pending.submitted.request.txn == txn:
                each.recalled = True
                each.pending.withdrawn = True

    def owner_of(self, txn: TxnId) -> NodeId | None:
        """Returns the node to which this request is delegated, unless it is being recalled."""
        for each in self._delegated:
            if each.pending.submitted.request.txn == txn and not each.recalled:
                return each.owner
        return None

    def _recall_at(self, now: float) -> float:
        return max(now + self._timing.recall_s + self._activity.delay_s, self._activity.rival_until)

    def on_returned(self, event: Returned) -> list[Answer]:
        """Handles the owner's answer.
        Recalls the request unless the answer reports a final outcome for the current attempt."""
        delegated = next((each for each in self._delegated if each.pending.txn == event.txn), None)
        if delegated is None:
            return []
        outcome = event.outcome
        pending = delegated.pending
        if outcome is None or not outcome.settled or outcome.txn != pending.txn:
            delegated.recalled = True
            return []
        self._delegated.remove(delegated)
        if outcome.kind is not OutcomeKind.ABORTED or pending.answered:
            return [Answer(pending.submitted.request.txn, outcome)]
        refused_by_vote = any(vote.vote == "refused" for vote in outcome.votes)
        return self._clients.retry(pending.again(alone=refused_by_vote))

    def on_committed(self, event: Committed, now: float) -> None:
        """Records the outcome of each delegated request that is part of the committed change."""
        if self._delegated:
            self.on_progress(now)
            self.on_working(now)
            requests = {request.txn: request for request in event.change.requests}
            for each in self._delegated:
                if request := requests.get(each.pending.txn):
                    each.committed = self._from_history(each.pending, request, event)

    def on_skipped(self) -> list[Answer]:
        """Stops waiting for the delegated requests, because a snapshot skipped versions that may
        contain them (K9)."""
        delegated = self._delegated
        self._delegated = []
        reason = "this node has skipped the versions that determine the outcome"
        return [
            self._answer(each, OutcomeKind.UNKNOWN, reason)
            for each in delegated
            if each.committed or not each.pending.answered
        ]

    def on_round_ended(self) -> list[Answer]:
        """Takes back the delegated requests, because changes from earlier rounds can no longer
        commit (C11)."""
        delegated = self._delegated
        self._delegated = []
        answers: list[Answer] = []
        for each in delegated:
            if each.committed or each.pending.answered:
                answers.append(self._answer(each, OutcomeKind.ABORTED, "its round has ended"))
            else:
                each.pending.submitted = replace(each.pending.submitted, may_delegate=False)
                answers += self._clients.retry(each.pending.again())
        return answers

    def on_time(self, now: float) -> list[Answer]:
        """Recalls requests from a slow or suspected owner, and returns the answers that are due."""
        answers = []
        for each in list(self._delegated):
            if now >= each.due_at or each.owner in self._reach.suspected:
                each.recalled = True
            if each.recalled and each.committed:
                self._delegated.remove(each)
                answers.append(Answer(each.pending.submitted.request.txn, each.committed))
            elif each.recalled and not each.pending.answered and now >= self._unknown_at(each):
                each.pending.answered = True
                answers.append(
                    self._answer(each, OutcomeKind.UNKNOWN, "no majority has settled it yet")
                )
        return answers

    @property
    def deadlines(self) -> list[float]:
        """Returns the times at which ``on_time`` has work to do."""
        return [
            self._unknown_at(each) if each.recalled else each.due_at
            for each in self._delegated
            if not each.pending.answered
        ]

    def _unknown_at(self, delegated: Outstanding) -> float:
        return delegated.pending.unknown_at(self._timing)

    def _answer(self, delegated: Outstanding, kind: OutcomeKind, reason: str) -> Answer:
        """Returns the committed outcome if the request was found in history.
        Otherwise returns an outcome of ``kind``."""
        pending = delegated.pending
        reach = self._reach
        reason = f"it was delegated to {delegated.owner}, and {reason}"
        refused = refusal(kind, pending, reason, reach.voters, reach.quorum)
        outcome = delegated.committed or replace(refused, sent=True)
        return Answer(pending.submitted.request.txn, outcome)

    def _from_history(self, pending: Pending, request: Request, event: Committed) -> Outcome:
        certificate = event.certificate
        applied = {update.ref for update in request.updates}
        refused = [
            update.ref for update in pending.submitted.request.updates if update.ref not in applied
        ]
        votes = certificate.votes if certificate else ()
        return Outcome(
            OutcomeKind.COMMITTED,
            pending.txn,
            quorum=certificate.quorum if certificate else self._reach.quorum,
            voters=len(self._reach.voters.nodes),
            votes=tuple(VoterReport(vote.node, "yes") for vote in votes),
            position=event.change.position,
            change=event.change,
            certificate=certificate,
            rejections=tuple(
                (ref, "it conflicts with another change; fetch, and push again") for ref in refused
            ),
        )
