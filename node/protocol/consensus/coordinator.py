"""The coordinator drives one repository's changes to a decision on this node (C1–C17, P1–P3, and
the settling part of R1).

One change is in flight at a time. While the machine owns a round (C2), it proposes a new change, a
change found by its claim, or "no change" to abort or settle. ``coordinator_states.py`` has the
transition table; only ``_move`` writes ``state``.

Client requests wait in ``clients.py``, which tracks the change in doubt and decides the outcome
reported to each client. Requests that were delegated to another node wait in ``delegations.py``.
``activity.py`` tells slow voters from silent ones, and ``turns.py`` times the pauses after a lost
round.
Ownership is kept in memory only: after a restart a node owns nothing and claims a higher round.

The machine tracks the newest known incarnation of each node, and ignores votes and promises from
older incarnations. If such votes or promises are already part of an unfinished count, they are
dropped from it (R4).
"""

import math
from collections.abc import Container

from node.protocol.consensus.acceptor import (
    Accepted,
    AcceptOp,
    AcceptorRecord,
    PromiseOp,
    WriteVerdict,
)
from node.protocol.consensus.activity import Activity
from node.protocol.consensus.batch import Pending
from node.protocol.consensus.clients import Clients
from node.protocol.consensus.coordinator_states import TRANSITIONS, State, Trigger
from node.protocol.consensus.delegations import INTAKE_MAX, Delegations, Intake
from node.protocol.consensus.early_claims import EarlyClaims
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.promises import Promises
from node.protocol.consensus.proposal import Proposal, ProposalKind
from node.protocol.consensus.reach import Reach
from node.protocol.consensus.recent_keys import RecentKeys
from node.protocol.consensus.set_aside import SetAside
from node.protocol.consensus.turns import CoordinatorPauses
from node.protocol.effects import (
    Aborted,
    Alarm,
    CatchUp,
    CheckReadiness,
    Decide,
    Effect,
    Note,
    RoundsEnded,
    Send,
    SendKeepalive,
    StageObjects,
    Wake,
    Write,
)
from node.protocol.events import (
    Announced,
    Committed,
    Delayed,
    EndRounds,
    Enrolled,
    Event,
    Keepalive,
    Listed,
    ObjectsStaged,
    Ready,
    Received,
    Resumed,
    Returned,
    SettleNow,
    Submitted,
    Suspected,
    Withdrawn,
    Written,
)
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Prepare,
    Promise,
    Refused,
    TransportRequest,
    Vote,
    VoteKind,
)
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.handover import Readiness, abstention
from node.protocol.model.ids import NO_BALLOT, Ballot, NodeId, Position, TxnId
from node.protocol.model.quorum import Verdict, VoterSet
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.recovery.incarnations import FIRST, Incarnations, merged, newest
from node.protocol.timing import Timing
from node.protocol.unset import UNSET

_BETWEEN_CLAIMS = (State.IDLE, State.WAITING)
_COUNTING_VOTES = (State.PREPARING, State.ABORTING)
_UNDER_WAY = (
    State.CLAIMING,
    State.LEARNING,
    State.STAGING,
    State.ISSUING,
    State.PREPARING,
    State.ABORTING,
)
_ROUND_ENDED = "this node does not own that round any more; nothing was sent"


class Coordinator:
    """Coordinates one repository's changes on this node.
    ``spread`` is a per-node value in [0, 1) for jitter in pauses."""

    def __init__(
        self,
        me: NodeId,
        record: AcceptorRecord,
        register: Register,
        timing: Timing,
        *,
        quorum_rule: str = "majority",
        spread: float = 0.0,
        aside: SetAside | None = None,
        incarnation: int = FIRST,
        incarnations: Incarnations = (),
        departed: int = 0,
    ) -> None:
        """``incarnations`` holds the other nodes' incarnations, as stored on this node."""
        self.me = me
        self.state = State.SET_ASIDE if aside else State.IDLE
        self.record = record
        self.register = register
        self._timing = timing
        self._reach = Reach(me, register.voters, quorum_rule)
        self._clients = Clients(self._reach, timing)
        self.keys = RecentKeys(register.position.version)
        self._activity = Activity(self._reach, timing)
        self._delegations = Delegations(self._clients, self._reach, self._activity, timing)
        self._turns = CoordinatorPauses(self._reach, self._clients, self._activity, timing, spread)
        self._early_claims = EarlyClaims(timing)

        self._intake: Intake | None = None
        self._busy_until = -math.inf
        """Until this time, this node delegates its requests to the owner of the round instead of
        claiming one (C9)."""

        self._incarnation = incarnation
        self._incarnations = incarnations
        self._departed = departed
        self._abstains = abstention(me, register.voters, departed)
        self._readiness: Readiness | None = None

        self._settling = False
        self._ending: int | None = None
        """While a transaction lookup is ending all rounds (C12), the last round that this node
        claimed before the lookup."""

        self._ballot = record.promised
        """The latest attempt in this node's round, or else the last promised ballot."""
        self._seen_round = record.promised.round
        self._promises = Promises()
        self._claim_sent = False
        self._claim_deadline_at = 0.0
        self._claim_resend_at = 0.0
        self._disk_refuses = False
        """Whether this node's journal has refused a write, and accepted nothing since.
        Such a node writes first (C15)."""

        self._learn_to = 0
        self._found: Accepted | None = None
        self._proposal: Proposal | None = None
        self._out: list[Effect] = []

    def handle(self, event: Event, now: float) -> list[Effect]:
        """Handle one event and return the effects, in order."""
        self._out = []
        match event:
            case Submitted():
                self._on_submitted(event, now)
            case Announced():
                self._claim_early(now)
            case Listed():
                self._take_first_round()
            case Returned():
                self._out += self._delegations.on_returned(event)
            case Received():
                self._on_received(event, now)
            case Keepalive():
                self._on_keepalive(event, now)
            case Withdrawn(txn):
                self._delegations.withdraw(txn)
                self._out += self._clients.withdraw(txn)
            case Delayed(delay_s):
                if self._waits_for_distant_rival:
                    self._extend_deadlines(now)
                self._activity.delay_s = min(delay_s, self._timing.prepare_s)
            case Resumed():
                self._extend_deadlines(now)
                self._delegations.on_keepalive(now)
            case Written():
                self._on_written(event, now)
            case Committed():
                self._on_committed(event, now)
            case ObjectsStaged():
                self._on_staged(event, now)
            case SettleNow() if self._abstains is None and not self._rival_may_decide(now):
                here = event.version is not None and event.version == self.register.position.version
                self._settling = self._settling or here or self.record.in_doubt is not None
            case EndRounds() if self._abstains is None and self._ending is None:
                self._ending = self.last_round
            case Enrolled(node, incarnation):
                self._record_incarnations(((node, incarnation),))
            case SetAside():
                self._set_aside(str(event))
            case Suspected():
                self._on_suspected(event, now)
            case Ready(node, base) if self._readiness is not None:
                self._readiness.confirm(node, base)
            case _:
                pass

        if self.busy and self.state is not State.DECIDING:  # the decision comes next
            self._on_time(now)
            self._work(now)
            self._wake(now)

        out = self._out
        self._out = []
        return out

    @property
    def busy(self) -> bool:
        """Whether any work is queued, in doubt or in progress.
        If so, this object must stay in memory."""
        resting = self.state in (State.IDLE, State.OWNING, State.SET_ASIDE)
        return (
            self._clients.waiting
            or self._delegations.waiting
            or self._settling
            or self._ending is not None
            or not resting
        )

    @property
    def _needs_round(self) -> bool:
        """Whether anything waits for this node to own a round."""
        return (
            self._clients.undecided
            or self._settling
            or self._delegations.recalling
            or self._ending is not None
        )

    @property
    def last_round(self) -> int:
        """No round that this node has claimed is higher than this one.
        All its future claims use higher rounds."""
        return self._ballot.round

    @property
    def last_ballot(self) -> Ballot:
        """No ballot that this node has sent is higher than this one.
        It may not be in the journal yet (C15)."""
        return self._ballot

    def progresses(self, now: float) -> bool:
        """Whether a round is known to be working, so that its change is worth a wait (C14)."""
        if self.state in _UNDER_WAY:
            answered, needed = self._tally()
            if self._activity.progresses(answered, needed, now):
                return True
        return self._rival_may_decide(now)

    def waits_for(self, txn: TxnId) -> str:
        """Describes what a request is waiting for, for its client."""
        proposal = self._proposal
        owner = self._delegations.owner_of(txn)
        if owner:
            return f"{owner}, which is coordinating this repository"
        if self.state in _BETWEEN_CLAIMS:
            return "another node's change to this repository"
        proposes_new = proposal is not None and proposal.kind is ProposalKind.NEW
        if proposes_new and not self._clients.proposes(txn):
            return "an earlier change to this repository"
        answered, needed = self._tally()
        awaited = self._activity.awaited(answered, needed)
        return f"the vote of {' or '.join(awaited)}" if awaited else "this node's disk"

    def __repr__(self) -> str:
        return (
            f"<Coordinator {self.register.repository} {self.state.name} "
            f"{self._proposal or self._ballot}>"
        )

    # ------------------------------------------------------------ work

    def _on_submitted(self, event: Submitted, now: float) -> None:
        clients = self._clients
        pending = Pending.of(event)
        if event.in_round is not None and not self._admit(pending, event.in_round):
            return
        held_round = None if self.state in _BETWEEN_CLAIMS else self.last_round
        self._early_claims.on_submitted(held_round, now)

        rival = self.record.in_doubt is not None and self.record.accepted_ballot.node != self.me
        if rival:
            self._early_claims.on_contention(now)
        if event.may_delegate and (rival or self._delegations.waiting):
            self._busy_until = now + self._timing.busy_s

        if self.state is State.SET_ASIDE:
            reason = "this replica is set aside; another node can take the write"
            self._out.append(clients.refuse(pending, reason))
        elif self._abstains is not None:
            self._out.append(clients.refuse(pending, self._abstains.sentence()))
        else:
            if self.state in (State.IDLE, State.OWNING) and not clients.undecided:
                # Earlier contention is over and must not delay a new request.
                self._turns.losses = 0
            self._out += clients.add(pending)
        self._out += clients.fail_fast()

    def _admit(self, pending: Pending, in_round: int) -> bool:
        """Returns whether a delegated request may enter the queue, and otherwise refuses the
        request (C10). The refusal says ``aborted`` only if this node has certainly not processed a
        duplicate of the request."""
        intake = self._intake
        if (
            intake is None
            or not intake.first_round <= in_round <= self._ballot.round
            or pending.txn in intake.taken
        ):
            reason = "this node may have received the request before"
            self._out.append(self._clients.refuse(pending, reason, OutcomeKind.UNKNOWN))
            return False

        round_ended = in_round != self._ballot.round or self.state in _BETWEEN_CLAIMS
        if round_ended or len(intake.taken) >= INTAKE_MAX:
            self._out.append(self._clients.refuse(pending, _ROUND_ENDED))
            return False

        intake.taken.add(pending.txn)
        return True

    def _work(self, now: float) -> None:
        """Proposes pending work if this node owns the round.
        Otherwise delegates it to the owner, or claims a new round."""
        if self.state is State.OWNING and self._ending == self.last_round:
            self._pause(now)  # another voter's delegation for this round may still be in transit
        if self.state is State.OWNING and self._ending is not None:
            self._issue_none(self.register.position, now)
        if self.state is State.OWNING and self._delegations.recalling:
            self._issue_none(self.register.position, now)
        if self.state is State.OWNING and self._clients.queued:
            self._issue_next(now)
        if self.state is State.OWNING and self._settling:
            self._issue_none(self.register.position, now)
        if self.state not in _BETWEEN_CLAIMS:
            return

        rival_works = now < self._activity.rival_until
        if now < self._busy_until or rival_works:
            self._delegate_queued(now)
        if self.state is State.IDLE and rival_works and self._needs_round:
            self._pause(now)
        if self.state is State.WAITING:
            pause_ends_at = self._turns.pause_end(self.record, self._seen_round)
            if now < pause_ends_at:
                return

        if not self._needs_round:
            if self.state is State.WAITING:
                self._move(Trigger.REST)
        elif self._reach.alive >= self.register.voters.majority:
            self._claim(now)
        else:
            self._turns.resume_at = now + self._timing.resend_s

    def _delegate_queued(self, now: float) -> None:
        """Delegates the queued requests to the owner of the round (C9). Pauses instead if this node
        has accepted no proposal from that round yet. A promise alone does not show that the owner's
        claim succeeded, or on which version."""
        owner = self.record.promised
        if owner.node not in self._reach.peers or owner.set_number != self.register.voters.number:
            return
        if self.record.accepted_ballot.owned_by_same(owner):
            self._out += self._delegations.send(owner, now)
        elif self.state is State.IDLE and self._clients.shared:
            self._pause(now)

    def _claim_early(self, now: float) -> None:
        """Claims a round for an announced push, unless the repository is in use (C13)."""
        idle = (
            self.state is State.IDLE
            and not self.busy
            and self.record.in_doubt is None
            and now >= self._activity.rival_until
        )
        able = self._abstains is None and self._reach.alive >= self._reach.quorum
        if idle and able and self._early_claims.allowed(now):
            self._turns.losses = 0
            self._claim(now)
            self._early_claims.on_claimed(self.last_round)

    def _take_first_round(self) -> None:
        """Owns round 0 without a claim, unless the repository has already been used (C17)."""
        is_unused = self.record == AcceptorRecord() and self._ballot == NO_BALLOT
        if is_unused and self.state is State.IDLE and self._abstains is None:
            self._ballot = Ballot(0, self.me, 0)
            self._intake = Intake(0)
            self._move(Trigger.LISTED)

    def _claim(self, now: float) -> None:
        """Promise a new highest round locally, and ask the peers for their promises meanwhile (C2,
        C15). The round number grows by one more for each lost claim. So if two nodes claim at once,
        the node that has lost more often wins (C7)."""
        if self.state in _BETWEEN_CLAIMS:
            self._move(Trigger.WORK)
        # Each voter set has its own rounds (P11).
        self._seen_round = max(self._seen_round, self.register.voters.first_round)
        next_round = max(self._seen_round, self.record.promised.round) + 1
        self._seen_round = next_round + self._turns.losses
        self._ballot = Ballot(self._seen_round, self.me, 0)

        if self._intake is None or len(self._intake.taken) >= INTAKE_MAX // 2:
            self._intake = Intake(self._seen_round)
        self._promises = Promises()
        self._found = None
        self._claim_sent = False
        self._claim_deadline_at = now + self._timing.of(self.record.in_doubt).prepare_s
        self._activity.begin(now, self.record.in_doubt)

        self._out.append(Write(PromiseOp(self.register.repository, self._ballot)))
        if not self._disk_refuses:
            self._send_claim(now)

    def _issue_next(self, now: float) -> None:
        """Propose one change with all waiting requests that fit into it (C1)."""
        batch, refusals = self._clients.next_batch(self.register, self.keys, now)
        self._out += refusals
        change = batch.change
        if change is None:
            return
        handover = change.requests[0].handover
        if handover and not self._ready(batch.included[0], handover.new, now):
            return

        deadline_at = min(pending.submitted.deadline_at for pending in batch.included)
        write_first = any(pending.writes_first(self.me) for pending in batch.included)
        proposal = self._issue(
            ProposalKind.NEW, change.base, change, deadline_at, now, write_first=write_first
        )
        self._clients.on_proposed(change, batch.included, proposal)

    def _ready(self, pending: Pending, new: VoterSet, now: float) -> bool:
        """Whether a majority of the new voters has caught up to the base version (P3).
        The queue waits briefly for that."""
        readiness = self._readiness
        base = self.register.position
        if readiness is None or (readiness.txn, readiness.base) != (pending.txn, base):
            # The old voters must write the last commit, and then the new ones. Each takes about as
            # long as a vote.
            expected_s = self._timing.ready_s + 3 * self._activity.answer_s
            within_s = min(expected_s, self._timing.limit_s / 4)
            readiness = Readiness(pending.txn, base, new, now + within_s)
            self._readiness = readiness
            self._out.append(CheckReadiness(new, base, within_s))

        if readiness.reached:
            return True
        if now < readiness.deadline_at:
            self._clients.put_back(pending)
        else:
            self._readiness = None
            reason = Reason.NO_QUORUM.worded(
                "too few of the new voters have caught up "
                f"({len(readiness.ready)}/{new.majority}); nothing was sent"
            )
            self._out.append(self._clients.refuse(pending, reason))
            self._issue_next(now)
        return False

    def _issue_none(self, base: Position, now: float) -> None:
        """Propose "no change" on ``base``."""
        self._issue(ProposalKind.NONE, base, None, now + self._timing.prepare_s, now)

    def _issue(
        self,
        kind: ProposalKind,
        base: Position,
        change: Change | None,
        deadline_at: float,
        now: float,
        *,
        write_first: bool = False,
    ) -> Proposal:
        """Start the next attempt. Late votes for the previous attempt are dropped from now on (C4).
        The peers normally write while this node does (C15)."""
        self._ballot = self._ballot.next_attempt()
        self._move(Trigger.ISSUE)
        position = change.position if change else base
        resend_at = now + self._timing.resend_s
        voters = self.register.voters
        # A majority decides a handover, whatever the quorum (P10).
        is_handover = change is not None and change.kind is ChangeKind.HANDOVER
        quorum = voters.majority if is_handover else self._reach.quorum

        self._readiness = None
        proposal = Proposal(
            kind=kind,
            ballot=self._ballot,
            base=base,
            change=change,
            quorum=quorum,
            deadline_at=deadline_at,
            resend_at=resend_at,
            position=position,
            voters=voters,
        )
        self._proposal = proposal
        self._activity.begin(now, change, self._timing.extra_s(change))

        self._out.append(Write(AcceptOp(self.register.repository, self._ballot, base, change)))
        if self._reach.has_spare and not (self._disk_refuses or write_first):
            self._open_vote(proposal, now)
        return proposal

    def _open_vote(self, proposal: Proposal, now: float) -> None:
        self._move(Trigger.SENT_NONE if proposal.change is None else Trigger.SENT_CHANGE)
        self._send(proposal, self._reach.peers, now)

    # ------------------------------------------------------------ claims

    def _on_promise(
        self, sender: NodeId, promise: Promise, known: Incarnations, now: float
    ) -> None:
        if self.state is not State.CLAIMING or promise.ballot != self._ballot:
            self._note(f"promise of {sender} at {promise.ballot} is late")
            unused = self.state is State.OWNING and promise.ballot == self._ballot
            found = promise.accepted
            if unused and found and found.change and found.base == self.register.position:
                # An early claim has interrupted that change, and no request may come to end it
                # (C13).
                self._settling = True
        elif promise.voters != self.register.voters.digest:
            self._out.append(Alarm(f"{sender} promises for another voter set"))
        elif self._fresh(sender, promise.incarnation, known):
            self._activity.on_answer(now)
            self._add_promise(sender, promise, now)

    def _add_promise(self, sender: NodeId, promise: Promise, now: float) -> None:
        """Ends the claim once a majority has promised. That must include this node, or it could
        claim the same round again after a crash, and use one ballot for two values (C2)."""
        self._promises.add(sender, promise)
        if self.me in self._promises and len(self._promises) >= self.register.voters.majority:
            self._activity.on_quorum(now)
            if not self._disk_refuses:  # a round that this node cannot use is no progress
                self._extend_deadlines(now)
            self._learn(now)

    def _learn(self, now: float) -> None:
        """Catch up to the highest version that the promises report as committed.
        Then examine their accepted records (C3)."""
        highest = self._promises.highest()
        here = self.register.position
        clash = self._promises.clash(here)
        if clash:
            self._alarm(f"a voter stands at {clash}, this node at {here}")
        elif highest.version > here.version:
            self._learn_to = highest.version
            self._move(Trigger.BEHIND)
            holders = self._promises.at_least(highest.version)
            self._out.append(CatchUp(highest.version, holders, known_committed=highest))
        else:
            self._examine(now)

    def _examine(self, now: float) -> None:
        """If the highest accepted ballot has a change, finish it.
        Otherwise propose "no change" if a doubt remains (C3)."""
        here = self.register.position
        top = self._promises.top(here)
        if top is not None and top.change is not None:
            self._stage(top)
        elif self._settling or self._clients.doubt or self._promises.changes_on(here):
            self._issue_none(here, now)
        else:
            self._move(Trigger.CLEAR)

    def _stage(self, found: Accepted) -> None:
        assert found.change is not None
        self._found = found
        holders, packs = self._promises.objects_of(found.change.position.digest)
        self._move(Trigger.FOUND)
        peers = tuple(node for node in holders if node != self.me)
        self._out.append(StageObjects(found.change, peers, packs))

    def _on_staged(self, event: ObjectsStaged, now: float) -> None:
        if self.state is not State.STAGING:
            return
        found = self._found.change if self._found else None
        if found is None or found.position.digest != event.digest:
            return
        if event.problem:
            # No reachable node still has the objects, so propose nothing and claim again (C3).
            self._note(f"objects of the found change: {event.problem}")
            self._pause(now)
        else:
            deadline_at = now + self._timing.of(found).prepare_s
            self._issue(ProposalKind.FOUND, found.base, found, deadline_at, now)

    # ------------------------------------------------------------ votes

    def _on_received(self, event: Received, now: float) -> None:
        sender = event.sender
        if sender not in self.register.voters.others(self.me):
            self._note(f"{sender} is not another voter of this repository")
            return
        match event.message:
            case Promise() as promise:
                self._on_promise(sender, promise, event.known, now)
            case Vote() as vote:
                self._on_vote(sender, vote, event.known, now)
            case Refused() as refused:
                self._on_refused(sender, refused, now)

    def _fresh(self, sender: NodeId, incarnation: int, known: Incarnations) -> bool:
        """Merge ``known`` into the known incarnations.
        Return whether the sender answered from its newest incarnation (R4)."""
        if not known and not self._incarnations and incarnation == FIRST:
            return True
        self._record_incarnations(merged(known, ((sender, incarnation),)))
        latest = newest(self._incarnations, sender)
        if incarnation < latest:
            self._note(f"{sender} answers in incarnation {incarnation}, {latest} is known")
        return incarnation >= latest

    def _record_incarnations(self, table: Incarnations) -> None:
        """Record newer incarnations, and drop the promises and votes of older ones (R4)."""
        known = merged(self._incarnations, table)
        if known == self._incarnations:
            return
        self._incarnations = known
        if self.state is State.CLAIMING:
            self._promises.drop_older(known)
        if self._proposal is not None and self.state in _COUNTING_VOTES:
            self._proposal.drop_older(self.me, self._incarnation, known)

    def _on_vote(self, sender: NodeId, vote: Vote, known: Incarnations, now: float) -> None:
        if vote.kind is VoteKind.YES and vote.incarnation >= newest(self._incarnations, sender):
            self._clients.on_yes(sender, vote)

        proposal = self._proposal
        if (
            proposal is None
            or vote.ballot != proposal.ballot
            or vote.none != (proposal.change is None)
        ):
            self._note(f"vote of {sender} at {vote.ballot} is late")
        elif vote.voters != self.register.voters.digest:
            self._out.append(Alarm(f"{sender} votes for another voter set"))
        elif not self._fresh(sender, vote.incarnation, known):
            pass
        elif vote.kind is VoteKind.YES:
            if vote.position != proposal.position or vote.quorum != proposal.quorum:
                self._out.append(Alarm(f"{sender} voted for a different proposal at {vote.ballot}"))
                return
            proposal.yes[sender] = vote
            self._activity.on_answer(now)
            self._count(now)
        elif vote.kind is VoteKind.NO:
            proposal.noes[sender] = vote.reason
            self._count(now)
        else:
            proposal.others[sender] = vote.reason or vote.kind.value
            if vote.committed.version > self.register.position.version:
                self._extend_deadlines(now)  # the voters work, and this node is catching up (C14)
                self._out.append(
                    CatchUp(vote.committed.version, (sender,), known_committed=vote.committed)
                )

    def _on_suspected(self, event: Suspected, now: float) -> None:
        recovered = self._reach.suspected.difference(event.nodes)
        self._activity.on_recovered(recovered)
        if self._activity.delay_s and recovered.intersection(self.register.voters.nodes):
            self._resend_now(now)
        self._reach.suspected = event.nodes
        self._out += self._clients.fail_fast()
        self._count(now)

    def _count(self, now: float) -> None:
        """Count the votes. If they suffice, commit or finish the abort.
        If a new change cannot win, abandon it (C4, C5)."""
        proposal = self._proposal
        if proposal is None or self.state not in _COUNTING_VOTES:
            return
        verdict = proposal.verdict(self._reach)
        if verdict is Verdict.WON:
            self._activity.on_quorum(now)
            if not proposal.durable:
                return

        if verdict is Verdict.WON and self.state is State.PREPARING:
            assert proposal.change is not None
            self._move(Trigger.QUORUM)
            votes = proposal.signed_votes(self.me)
            self._out.append(Decide(proposal.change, proposal.ballot, proposal.quorum, votes))
        elif verdict is Verdict.WON:
            self._blocked(now)
        elif verdict is Verdict.LOST and proposal.kind is ProposalKind.NEW:
            self._give_up(proposal, now)

    def _give_up(self, proposal: Proposal, now: float) -> None:
        """Abort a change by proposing "no change". The change must have originated in this process
        and in this round (C5)."""
        self._clients.on_given_up(proposal)
        self._issue_none(proposal.base, now)

    def _blocked(self, now: float) -> None:
        """Called when a blocking set accepts "no change". Every lower-ballot change on this base is
        now certainly aborted."""
        self._move(Trigger.BLOCKED)
        self._proposal = None
        self._settling = False
        self._turns.losses = 0
        self._extend_deadlines(now)

        for change in self._promises.changes_on(self.register.position):
            reason = (
                f"settled by {self.me}: no change was accepted by a blocking set at {self._ballot}"
            )
            self._out.append(Aborted(change, reason))

        self._out += self._clients.on_aborted(now)
        self._out += self._delegations.on_round_ended()
        if self._ending is not None and self._ending < self.last_round:
            self._ending = None
            self._out.append(RoundsEnded(self.last_round, self.register.position.version))

    def _on_refused(self, sender: NodeId, refused: Refused, now: float) -> None:
        moved = refused.moved
        if refused.ballot != self._ballot or self.state in _BETWEEN_CLAIMS:
            self._note(f"refusal of {sender} at {refused.ballot} is late")
        elif moved and moved.voters.number > self.register.voters.number:
            holders = tuple(dict.fromkeys((*moved.voters.others(self.me), sender)))
            self._out.append(
                CatchUp(moved.committed.version, holders, known_committed=moved.committed)
            )
        elif refused.promised.set_number > self.register.voters.number:
            # Do not outbid it: a resend will be answered "moved" (P11).
            self._note(f"{sender} has promised for a later set")
        elif refused.promised > self._ballot and not refused.promised.owned_by_same(self._ballot):
            self._seen_round = max(self._seen_round, refused.promised.round)
            # Between distant voters, a few lost claims would use up the deadline (C14).
            if self._activity.delay_s:
                self._extend_deadlines(now)
            self._pause(now)
        elif self._proposal is not None and refused.reason:
            self._proposal.noes[sender] = refused.reason
            self._count(now)
        elif refused.promised.owned_by_same(self._ballot):
            self._note(f"refusal of {sender} names an own attempt")
        else:
            self._note(f"{sender} promises nothing: {refused.reason}")

    # ------------------------------------------------------------ completed writes

    def _on_written(self, event: Written, now: float) -> None:
        op = event.op
        self.record = self.record.updated(event.record)
        if isinstance(op, PromiseOp | AcceptOp):
            refused = event.verdict is WriteVerdict.REFUSED
            if refused and event.record.promised <= op.ballot:
                # No higher promise explains the refusal.
                self._disk_refuses = True
            elif isinstance(op, AcceptOp):
                self._disk_refuses = False

        claiming = self.state is State.CLAIMING
        proposal = self._proposal
        if event.verdict is WriteVerdict.DIVERGENT:
            self._alarm(f"{op.repository}: one ballot or one version has two values")
        elif isinstance(op, PromiseOp) and op.ballot == self._ballot and claiming:
            self._on_own_promise(event, now)
        elif isinstance(op, AcceptOp) and proposal is not None and op.ballot == proposal.ballot:
            self._on_own_acceptance(event, proposal, now)
        elif isinstance(op, PromiseOp | AcceptOp) and event.verdict is WriteVerdict.DONE:
            self._early_claims.on_rival(op.ballot, now)
            self._on_foreign(op.ballot, now)

    def _on_foreign(self, ballot: Ballot, now: float) -> None:
        """Pauses if this node's voter has promised a higher round to another node, as more attempts
        would be refused (C6)."""
        owning = self.state in (
            State.OWNING,
            State.PREPARING,
            State.ABORTING,
            State.CLAIMING,
            State.LEARNING,
            State.STAGING,
        )
        if ballot > self._ballot and not ballot.owned_by_same(self._ballot):
            self._seen_round = max(self._seen_round, ballot.round)
            self._delegations.on_progress(now)
            if ballot.attempt:
                self._extend_deadlines(now)
            if self._clients.shared:
                self._busy_until = now + self._timing.busy_s
            if owning:
                self._pause(now)

    def _on_own_promise(self, event: Written, now: float) -> None:
        if event.verdict is not WriteVerdict.DONE:
            self._pause(now)
            return

        voters = self.register.voters
        record = event.record
        own = Promise(
            repository=self.register.repository,
            voters=voters.digest,
            ballot=self._ballot,
            incarnation=self._incarnation,
            accepted=record.accepted,
            committed=record.committed,
            staged=True,
        )
        if newest(self._incarnations, self.me) > self._incarnation:
            # A newer incarnation of this node exists, so this process's messages no longer count.
            self._pause(now)
            return
        self._add_promise(self.me, own, now)
        if self.state is State.CLAIMING and not self._claim_sent:
            self._activity.begin(now, self.record.in_doubt)
            self._send_claim(now)

    def _send_claim(self, now: float) -> None:
        """Send the claim to peers that have not promised.
        A repeated claim gets the same promise (V1)."""
        # The promises may include the change in doubt.
        timing = self._timing.of(self.record.in_doubt)
        self._claim_sent = True
        self._claim_resend_at = now + timing.resend_s + self._activity.delay_s

        register = self.register
        committed = register.position if register.voters.number else UNSET
        peers = self._activity.silent(self._promises, now)
        left_s = timing.prepare_s + self._activity.on_sent(peers, now)
        claim = Claim(register.repository, register.voters.digest, self._ballot, left_s, committed)
        self._out += (Send(peer, claim) for peer in peers)

    def _on_own_acceptance(self, event: Written, proposal: Proposal, now: float) -> None:
        if event.verdict is WriteVerdict.MOVED:
            return  # a commit has moved the base; ``_on_committed`` will handle that commit next
        if event.verdict is WriteVerdict.REFUSED:
            # If the change was neither sent nor accepted here, its requests can join the next
            # change. After a disk error, the change may still be on this node's disk, so it stays
            # in doubt.
            unsent = self.state is State.ISSUING
            outbid = event.record.promised > proposal.ballot
            if unsent and outbid and proposal.kind is ProposalKind.NEW:
                self._clients.on_not_accepted()
            self._pause(now)
            return

        if newest(self._incarnations, self.me) <= self._incarnation:
            proposal.yes[self.me] = None
        proposal.durable = True
        if self.state is State.ISSUING:
            self._activity.begin(now, proposal.change, self._timing.extra_s(proposal.change))
            self._open_vote(proposal, now)
        self._count(now)

    def _send(self, proposal: Proposal, peers: list[NodeId], now: float) -> None:
        repository = self.register.repository
        voters = self.register.voters.digest
        resend_s = self._timing.of(proposal.change).resend_s
        left_s = max(proposal.deadline_at - now, resend_s + self._activity.delay_s)
        left_s += self._activity.on_sent(peers, now)
        message: TransportRequest
        if proposal.change is None:
            message = Abort(
                repository=repository,
                voters=voters,
                ballot=proposal.ballot,
                base=proposal.base,
                quorum=proposal.quorum,
                deadline_s=left_s,
            )
        else:
            message = Prepare(
                repository=repository,
                voters=voters,
                ballot=proposal.ballot,
                change=proposal.change,
                quorum=proposal.quorum,
                deadline_s=left_s,
            )

        proposal.resend_at = now + resend_s + self._activity.delay_s
        self._out += (Send(peer, message) for peer in peers)

    def _on_committed(self, event: Committed, now: float) -> None:
        if event.change.base != self.register.position:
            self._out += self._delegations.on_skipped()
            self.keys = RecentKeys(event.change.base.version)
        self.keys = self.keys.after(event.change)
        self._delegations.on_committed(event, now)

        before = self.register.voters
        self.register = event.register
        self._reach.voters = event.register.voters
        self.record = self.record.at(event.register.position)
        if self.record.in_doubt is None:
            self._settling = False

        counted = None
        proposal = self._proposal
        if proposal is not None and proposal.base.version < event.register.position.version:
            self._proposal = None
            if proposal.position == event.change.position and self.state is State.DECIDING:
                counted = proposal
                self._decided(proposal, event.certificate, before)
            else:
                self._pause(now)
        elif self.state is State.OWNING:
            # Another node decided a change, which proves that it owns a higher round.
            self._pause(now)
        self._out += self._clients.on_committed(event, counted, now)
        if event.register.voters != before:
            self._on_other_voters(now)

        if self.state is State.LEARNING and event.register.position.version >= self._learn_to:
            self._examine(now)
        elif (
            self.state is State.STAGING
            and self._found is not None
            and self._found.base != event.register.position
        ):
            self._pause(now)

    def _on_other_voters(self, now: float) -> None:
        """Handle a new voter set.
        The old voters' promises are void, so this node no longer owns its round (P1, P2)."""
        if self.state not in _BETWEEN_CLAIMS:
            self._pause(now)
            self._turns.resume_at = now
        self._out += self._delegations.on_round_ended()
        self._abstains = abstention(self.me, self.register.voters, self._departed)
        if self._abstains is not None:
            self._settling = False
            self._ending = None
            self._out += self._clients.refuse_queue(self._abstains.sentence())

    def _decided(
        self, proposal: Proposal, certificate: Certificate | None, voters: VoterSet
    ) -> None:
        """Send the commit to the peers (C4).
        Clients wait neither for the peers nor for this node's journal (J1)."""
        self._move(Trigger.DECIDED)
        self._turns.losses = 0
        if certificate is not None:
            commit = Commit(self.register.repository, voters.digest, proposal.position, certificate)
            peers = self._reach.peers
            if voters != self.register.voters:
                new_voters = self.register.voters.nodes
                peers += (node for node in voters.others(self.me) if node not in new_voters)
            self._out += (Send(peer, commit) for peer in peers)

    # ------------------------------------------------------------ time

    def _on_keepalive(self, event: Keepalive, now: float) -> None:
        """Notes that a voter is working on this node's ballot, or that a later round of another
        node is working (C14)."""
        ballot = event.ballot
        from_rival = event.sender == ballot.node and ballot.node != self.me
        if ballot == self._ballot and event.sender != ballot.node:
            self._activity.on_working(event.sender, now)
        elif from_rival and ballot.set_number == self.register.voters.number:
            if ballot < self.record.promised and not ballot.owned_by_same(self.record.promised):
                return
            self._seen_round = max(self._seen_round, ballot.round)
            self._activity.on_rival(ballot.node, now)
            self._delegations.on_keepalive(now)
            self._extend_deadlines(now)

    def _rival_may_decide(self, now: float) -> bool:
        """Whether a rival was working recently. It gets longer for a large change, which a takeover
        would have to fetch and send again (C16)."""
        change = self.record.in_doubt
        silence_s = self._timing.of(change).prepare_s
        if self._activity.rival_within(silence_s, now):
            return True
        return self._activity.rival_within(silence_s + self._activity.transit_s(change), now)

    @property
    def _waits_for_distant_rival(self) -> bool:
        rival = self.record.promised.node
        return self.state in _BETWEEN_CLAIMS and self._activity.is_distant(rival)

    def _tally(self) -> tuple[Container[NodeId], int]:
        """Returns who has granted the current claim or proposal, and how many voters must."""
        if self.state is State.CLAIMING and self._claim_sent:
            return self._promises, self.register.voters.majority
        if self._proposal is not None and self.state in _COUNTING_VOTES:
            return self._proposal.yes, self._proposal.needed(self._reach)
        return (), 1

    def _keep_alive(self, now: float) -> None:
        """While a quorum is working on a slow ballot, extends all deadlines, and asks the other
        voters to wait too (C14)."""
        answered, needed = self._tally()
        self._extend_deadlines(self._activity.heard_at(answered, needed, now))
        if self._activity.keeps_alive(answered, needed, now):
            self._out.append(SendKeepalive(tuple(self._reach.peers), self._ballot))

    def _extend_deadlines(self, heard_at: float) -> None:
        """Restarts the deadlines at a time when a quorum was working.
        No client waits beyond its own limit (C14)."""
        if not self._activity.extends(heard_at):
            return
        self._clients.on_working(heard_at)
        self._delegations.on_working(heard_at)
        if self.state is State.CLAIMING:
            prepare_s = self._timing.of(self.record.in_doubt).prepare_s
            self._claim_deadline_at = max(self._claim_deadline_at, heard_at + prepare_s)

        proposal = self._proposal
        doubt = self._clients.doubt
        if proposal is not None and doubt is not None and doubt.proposal is proposal:
            for pending in doubt.pendings:
                proposal.deadline_at = max(proposal.deadline_at, pending.submitted.deadline_at)

    def _on_time(self, now: float) -> None:
        awaits_new_voters = self._readiness is not None and self._clients.queued
        if self.state in _UNDER_WAY and self._activity.is_slow(now):
            self._keep_alive(now)
        elif awaits_new_voters or self._waits_for_distant_rival:
            # This node has not asked the voters, so they are not silent.
            self._extend_deadlines(now)
        self._out += self._clients.on_time(now, self._why_queued)
        self._out += self._delegations.on_time(now)

        if self.state in (State.CLAIMING, State.LEARNING):
            grace_s = self._timing.prepare_s if self.state is State.LEARNING else 0.0
            if now >= self._claim_deadline_at + grace_s:
                self._pause(now)
        if self.state is State.CLAIMING and self._claim_sent and now >= self._claim_resend_at:
            self._send_claim(now)

        proposal = self._proposal
        if proposal is None or self.state not in _COUNTING_VOTES:
            return
        if proposal.kind is ProposalKind.NEW and now >= proposal.deadline_at:
            self._give_up(proposal, now)
        else:
            self._resend(proposal, now)

    def _resend(self, proposal: Proposal, now: float) -> None:
        """Resends the proposal to peers that have not voted. A "no" vote on a new change is final.
        Aborts and changes found by a claim are different: this node never abandons them while it
        owns the round. So they are also resent to peers that voted "no", for example because the
        objects were unreachable."""
        if now >= proposal.resend_at:
            if now >= proposal.deadline_at:
                proposal.deadline_at = now + self._timing.of(proposal.change).prepare_s
            if proposal.kind is not ProposalKind.NEW:
                proposal.noes.clear()
            answered = {*proposal.yes, *proposal.noes}
            self._send(proposal, self._activity.silent(answered, now), now)

    def _resend_now(self, now: float) -> None:
        """A suspected voter was not sent the request.
        Between distant voters, the next resend may follow the deadline (C8)."""
        self._claim_resend_at = min(self._claim_resend_at, now)
        if self._proposal is not None:
            self._proposal.resend_at = min(self._proposal.resend_at, now)

    def _why_queued(self) -> str:
        promised = len(self._promises)
        needed = self.register.voters.majority
        if self.state is State.CLAIMING:
            return Reason.NO_QUORUM.worded(
                f"this node could not claim the repository from a majority ({promised}/{needed}); "
                "nothing was sent"
            )
        return Reason.WAITED_TOO_LONG.worded(
            "waited too long for other changes of this repository, or for another node's turn; "
            "nothing was sent"
        )

    def _wake(self, now: float) -> None:
        """Asks to be woken at the earliest deadline."""
        wake_times = [*self._clients.deadlines, *self._delegations.deadlines]
        if self._proposal is not None and self.state in _COUNTING_VOTES:
            if self._proposal.kind is ProposalKind.NEW:
                wake_times.append(self._proposal.deadline_at)
            wake_times.append(self._proposal.resend_at)
        if self.state is State.CLAIMING:
            wake_times.append(self._claim_deadline_at)
            if self._claim_sent:
                wake_times.append(self._claim_resend_at)
        if self.state is State.LEARNING:
            wake_times.append(self._claim_deadline_at + self._timing.prepare_s)
        if self.state in _UNDER_WAY:
            wake_times.append(self._activity.keepalive_at)
        if self.state is State.WAITING:
            wake_times.append(self._turns.pause_end(self.record, self._seen_round))
        if self._readiness is not None and self._clients.queued:
            wake_times.append(self._readiness.deadline_at)
        if wake_times:
            self._out.append(Wake(max(now, min(wake_times))))

    def _pause(self, now: float) -> None:
        """Backs off after losing a round or a claim (C6, C7). Without work or contention there is
        no pause, or a rival's unused early claim would delay the next request (C13)."""
        self._move(Trigger.LOST)
        delegated = self._clients.take(lambda pending: pending.from_peer)
        self._out += (self._clients.refuse(pending, _ROUND_ENDED) for pending in delegated)

        self._proposal = None
        self._readiness = None
        self._found = None
        self._promises = Promises()

        self._turns.on_lost(self.register.repository, now)
        if self._needs_round or self._delegations.waiting:
            self._early_claims.on_contention(now)
        elif self.state is State.WAITING and not self._early_claims.contended(now):
            self._move(Trigger.REST)

    # ------------------------------------------------------------ helpers

    def _alarm(self, reason: str) -> None:
        self._out.append(Alarm(reason, set_aside=True))
        self._set_aside(reason)

    def _set_aside(self, reason: str) -> None:
        self._move(Trigger.ALARM)
        self._proposal = None
        self._out += self._clients.refuse_queue(f"this replica is set aside: {reason}")

    def _move(self, trigger: Trigger) -> None:
        self.state = TRANSITIONS[self.state][trigger]

    def _note(self, reason: str) -> None:
        self._out.append(Note(reason))
