"""The voter: how this node answers claims, prepares, aborts and commits for one repository (V1–V6,
C7, C14, C16, R1, P1).

Each request is a session with its own phase; ``session.py`` has the transition table. The voter
asks the journal for a conditional write and acts on the result, so the journal's transaction
decides what becomes durable (``acceptor.py``). For example, a claim may be promised while an older
prepare is waiting for objects. That prepare then cannot undo the promise.

The voter has no access to clocks, disks, sockets or keys. ``node/cluster/replica/host.py`` performs
its effects, in order.

Every promise and vote carries this node's incarnation (R4). A node has no ``Voter`` while it is
rejoining (``rejoin.py``).
"""

import math
from dataclasses import dataclass

from node.protocol.consensus.acceptor import (
    AcceptOp,
    AcceptorRecord,
    CommitOp,
    PromiseOp,
    SnapshotOp,
    WriteVerdict,
)
from node.protocol.consensus.session import Phase, VoterSession, VoterTrigger
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.effects import (
    Aborted,
    Alarm,
    CatchUp,
    CheckHistory,
    Discard,
    Effect,
    Reply,
    SendKeepalive,
    Settle,
    StageObjects,
    Wake,
    Write,
)
from node.protocol.events import (
    Committed,
    Decided,
    Event,
    Keepalive,
    ObjectsStaged,
    Requested,
    Suspected,
    Written,
)
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Moved,
    Prepare,
    Promise,
    Refused,
    Status,
    TransportReply,
    TransportRequest,
    Vote,
    VoteKind,
)
from node.protocol.model.change import Change
from node.protocol.model.handover import abstention
from node.protocol.model.ids import NO_BALLOT, ORIGIN, Ballot, Digest, NodeId, Position
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.timing import Timing
from node.protocol.transit import transit_s
from node.protocol.unset import UNSET

SESSIONS_MAX = 256
"""The maximum number of pending requests per repository.
Further requests are answered ``lagging``, and are resent later."""

JOURNAL_REFUSED = "its journal refused the write"
_TOO_MANY = f"too many requests are waiting on this node (at most {SESSIONS_MAX})"

_WRITING = (Phase.PROMISING, Phase.ACCEPTING)


@dataclass(frozen=True, slots=True)
class _LargePromise:
    """A promise with a large change in doubt, which may be on its way until ``arrives_by``."""

    ballot: Ballot
    sent_at: float
    arrives_by: float


class Voter:
    """One repository's voter on this node.
    ``spread``, in [0, 1), adds a per-node jitter to its timers (R1)."""

    def __init__(
        self,
        me: NodeId,
        incarnation: int,
        record: AcceptorRecord,
        register: Register,
        timing: Timing,
        *,
        now: float,
        spread: float = 0.0,
        aside: SetAside | None = None,
        departed: int = 0,
    ) -> None:
        self.me = me
        self.record = record
        self.register = register
        self.aside = aside
        self.abstains = abstention(me, register.voters, departed)
        self._departed = departed
        self._incarnation = incarnation
        self._timing = timing
        self._spread = spread
        self._sessions: dict[int, VoterSession] = {}
        self._staged: dict[Digest, tuple[Change, Ballot]] = {}
        """The staged changes that may still be committed, each with the highest ballot at which it
        was prepared. An abort discards only changes with a lower ballot (V4), because a pending
        write may still accept a change with a higher one."""
        self._suspected: frozenset[NodeId] = frozenset()
        self._held: dict[tuple[int, NodeId], float] = {}
        """When each delayed claim is released, by round and node.
        A duplicate claim does not extend the delay (C7)."""
        self._accepted_at = now
        self._settle_at = self._next_settle(now)
        self._kept_alive_at = -math.inf
        self._in_transit: _LargePromise | None = None
        self._out: list[Effect] = []

    def handle(self, event: Event, now: float) -> list[Effect]:
        self._out = []
        match event:
            case Requested():
                self._on_request(event, now)
            case Written():
                self._on_written(event, now)
            case Committed():
                self._on_committed(event, now)
            case ObjectsStaged():
                self._on_staged(event, now)
            case Keepalive() if event.sender == event.ballot.node:
                self._on_keepalive(event.ballot, now)
            case SetAside():
                self.aside = self.aside or event
                for session in list(self._sessions.values()):
                    self._refuse(session, f"set aside: {self.aside}")
            case Suspected():
                self._suspected = event.nodes
                self._release_held(now)
            case _:
                pass
        self._on_time(now)
        out = self._out
        self._out = []
        return out

    def status(self, applied: int, set_aside: str = "") -> Status:
        """Return the reply to a read's query (R5).
        The reply does not count if this node is no longer a voter (P7)."""
        record = self.record
        voters = self.register.voters
        if self.abstains is Reason.SUPERSEDED:
            set_aside = set_aside or self.abstains.sentence()
        return Status(
            repository=self.register.repository,
            voters=voters.digest,
            incarnation=self._incarnation,
            committed=record.committed,
            accepted_ballot=record.accepted_ballot,
            accepted_base=record.accepted.base if record.accepted else record.committed,
            accepted_change=record.accepted is not None and record.accepted.change is not None,
            applied=applied,
            set_aside=set_aside,
            in_force=voters if voters.number else UNSET,
        )

    def __repr__(self) -> str:
        doubt = "in doubt" if self.record.in_doubt else "settled"
        return (
            f"<Voter {self.register.repository} {self.register.position} promised "
            f"{self.record.promised} {doubt}>"
        )

    # ------------------------------------------------------------ requests

    def _on_request(self, event: Requested, now: float) -> None:
        message = event.message
        change = message.change if isinstance(message, Prepare) else None
        wait_s = self._timing.of(change).prepare_s
        if not isinstance(message, Commit):
            wait_s = min(max(message.deadline_s, 0.0), wait_s)
        session = VoterSession(
            event.request, event.sender, message, now + wait_s, event.obstacle, arrived_at=now
        )
        self._sessions[session.request] = session

        if self.aside:
            self._refuse(session, f"set aside: {self.aside}")
        elif len(self._sessions) > SESSIONS_MAX and not isinstance(message, Claim):
            self._too_late(session, _TOO_MANY)
        else:
            self._examine(session, now)

    def _examine(self, session: VoterSession, now: float) -> None:
        if session.message.voters != self.register.voters.digest:
            self._check_other_set(session)
            return
        if self.abstains is not None and not isinstance(session.message, Commit):
            self._refuse(session, self.abstains.sentence())
            return
        match session.message:
            case Claim():
                self._check_claim(session, session.message, now)
            case Prepare() | Abort():
                self._check_prepare(session, session.message)
            case Commit():
                self._check_commit(session, session.message)

    def _check_other_set(self, session: VoterSession) -> None:
        """Handle a request for another voter set (P1).
        Answer ``moved`` if this voter is ahead, or catch up if it is behind."""
        message = session.message
        register = self.register
        ballot = message.certificate.ballot if isinstance(message, Commit) else message.ballot
        committed = _committed_by(message)
        if ballot.set_number < register.voters.number:
            if isinstance(message, Commit):
                self._end(session)
            else:
                moved = Moved(register.position, register.voters)
                reason = "the voters have changed"
                self._answer(session, Refused(message.repository, ballot, ballot, reason, moved))
        elif (
            ballot.set_number == register.voters.number
            or committed.version <= register.position.version
        ):
            self._out.append(Alarm(f"{session.sender} names another voter set"))
            self._refuse(session, "the voter set differs")
        elif isinstance(message, Commit):
            # The commit's certificate could not be checked, so it must not be stored.
            self._lag(session, committed)
            self._end(session)
        elif len(self._sessions) > SESSIONS_MAX:
            self._too_late(session, _TOO_MANY)
        else:
            self._grow(session, committed)

    def _check_claim(self, session: VoterSession, claim: Claim, now: float) -> None:
        """Refuse a claim or promise it (V1), possibly after a delay for a recent change (C7)."""
        if claim.ballot < self.record.promised:
            self._refuse(session)
            return
        until = self._hold_until(claim.ballot)
        if until > now:
            session.held_until = min(until, session.deadline_at)
            self._held[claim.ballot.round, claim.ballot.node] = until
            session.move(VoterTrigger.HOLD)
        else:
            session.move(VoterTrigger.PROMISE)
            self._out.append(Write(PromiseOp(claim.repository, claim.ballot)))

    def _hold_until(self, claim: Ballot) -> float:
        """Return the time until which the claim must wait, so that an undecided change can finish
        first (C7). A claim waits only once. Return 0 (no delay) if the node that proposed the
        change also sent the claim, or is suspected to be down."""
        accepted = self.record.accepted
        if accepted is None or self.record.in_doubt is None:
            return 0.0
        owner = accepted.ballot.node
        if owner == claim.node or owner in self._suspected:
            return 0.0
        return self._held.get((claim.round, claim.node), self._accepted_at + self._timing.hold_s)

    def _release_held(self, now: float) -> None:
        if not self._sessions:
            return
        for session in self._in_phase(Phase.HELD):
            if self.aside:
                self._refuse(session, f"set aside: {self.aside}")
            elif self._hold_until_passed(session, now):
                session.move(VoterTrigger.PROMISE)
                assert isinstance(session.message, Claim)
                self._out.append(Write(PromiseOp(self.register.repository, session.message.ballot)))

    def _hold_until_passed(self, session: VoterSession, now: float) -> bool:
        accepted = self.record.accepted
        owner_is_down = accepted is not None and accepted.ballot.node in self._suspected
        return self.record.in_doubt is None or owner_is_down or now >= session.held_until

    def _check_prepare(self, session: VoterSession, message: Prepare | Abort) -> None:
        """Validate a prepare or an abort.
        The journal repeats these checks when it writes the acceptance (V2, V4)."""
        record = self.record
        ballot = message.ballot
        change = message.change if isinstance(message, Prepare) else None
        base = message.change.base if isinstance(message, Prepare) else message.base
        position = self.register.position

        if ballot < record.promised:
            self._refuse(session)
        elif record.accepted is not None and ballot == record.accepted.ballot:
            self._repeat(session, base, change)
        elif position.version > base.version:
            already = change is not None and change.position == position
            kind = VoteKind.ALREADY_COMMITTED if already else VoteKind.BEHIND_COORDINATOR
            self._vote(session, kind)
        elif position.version == base.version and position != base:
            self._diverged(session, f"{session.sender} stands at {base}, this node at {position}")
        elif position.version < base.version:
            self._grow(session, base)
        elif isinstance(message, Prepare):
            self._check_change(session, message)
        else:
            self._accept(session, AcceptOp(message.repository, ballot, base, None))

    def _check_change(self, session: VoterSession, prepare: Prepare) -> None:
        """Accept a change on this node's position, once it is validated and staged (V2)."""
        change = prepare.change
        reason = session.obstacle or self._objection(change, prepare.quorum)
        if reason:
            self._vote(session, VoteKind.NO, reason)
        elif (change.packs or change.files) and change.position.digest not in self._staged:
            session.move(VoterTrigger.STAGE)
            holders = (*prepare.holders, session.sender)
            self._out.append(StageObjects(change, holders, prepare.packs))
        elif change.value and change.value != self.register.value_after(change):
            # The change carries a digest of the resulting value. A mismatch means that the replicas
            # have diverged (K6).
            alarm = Alarm(
                f"{session.sender} and this node have different refs or packs at "
                f"version {change.base.version}"
            )
            self._out.append(alarm)
            self._vote(session, VoteKind.NO, "its refs or packs differ")
        else:
            if change.position.digest in self._staged:
                self._keep_staged(change, prepare.ballot)
            self._accept(session, AcceptOp(prepare.repository, prepare.ballot, change.base, change))

    def _accept(self, session: VoterSession, op: AcceptOp) -> None:
        session.move(VoterTrigger.ACCEPT)
        self._out.append(Write(op))

    def _objection(self, change: Change, quorum: int) -> str | None:
        voters = self.register.voters
        if not voters.majority <= quorum <= len(voters.nodes):
            return f"a quorum of {quorum} is not a majority of {len(voters.nodes)}"
        return self.register.refuses(change)

    def _repeat(self, session: VoterSession, base: Position, change: Change | None) -> None:
        """Repeat the vote for a ballot that is already accepted.
        A different value at that ballot raises an alarm."""
        held = self.record.accepted
        assert held is not None
        if held.base == base and held.change == change:
            self._vote(session, VoteKind.YES)
        else:
            self._diverged(session, f"{session.sender} uses ballot {held.ballot} for two values")

    def _grow(self, session: VoterSession, base: Position) -> None:
        """Catch up to a later base.
        If this node's accepted change leads to that base, treat the change as committed (V2)."""
        own = self.record.in_doubt
        if own is not None and own.base == self.register.position and own.position == base:
            session.move(VoterTrigger.INFER)
            self._out.append(Decided(own, None))
        else:
            self._lag(session, base)

    def _check_commit(self, session: VoterSession, commit: Commit) -> None:
        """Handle a commit (V3).
        The certificate's ballot need not match the ballot in this node's accepted record."""
        position = self.register.position
        own = self.record.in_doubt
        if commit.position.version <= position.version:
            if commit.position.version == position.version and commit.position != position:
                self._diverged(
                    session, f"{session.sender} committed {commit.position}, this node {position}"
                )
                return
            self._out.append(CheckHistory(commit.certificate))
            self._end(session)
        elif own is not None and own.base == position and own.position == commit.position:
            self._out.append(Decided(own, commit.certificate))
            self._end(session)
        else:
            self._lag(session, commit.position)

    def _lag(self, session: VoterSession, committed: Position) -> None:
        """Catch up to ``committed``, unless this voter is already accepting the change that
        produces that position."""
        session.move(VoterTrigger.LAG)
        for other in self._in_phase(Phase.ACCEPTING):
            if isinstance(other.message, Prepare) and other.message.change.position == committed:
                return
        self._out.append(CatchUp(committed.version, (session.sender,), known_committed=committed))

    # ------------------------------------------------------------ results

    def _on_written(self, event: Written, now: float) -> None:
        self.record = self.record.updated(event.record)
        match event.op:
            case PromiseOp():
                self._on_promise_written(event, now)
            case AcceptOp():
                self._on_accept_written(event, event.op, now)
            case CommitOp(change=change) | SnapshotOp(change=change):
                if event.verdict is WriteVerdict.DIVERGENT:
                    self._alarm(f"version {change.position.version} has two digests")

    def _on_promise_written(self, event: Written, now: float) -> None:
        assert isinstance(event.op, PromiseOp)
        for session in self._in_phase(Phase.PROMISING):
            if isinstance(session.message, Claim) and session.message.ballot == event.op.ballot:
                if event.verdict is WriteVerdict.REFUSED:
                    self._refuse(session, promised=event.record.promised)
                else:
                    self._promise(session, event.op.ballot, event.record)
                    self._watch_promise(event.op.ballot, event.record, now)

    def _watch_promise(self, ballot: Ballot, record: AcceptorRecord, now: float) -> None:
        """Starts keepalives for a large promise, whose size its receiver may not know (C16)."""
        peers = len(self.register.voters.nodes) - 1
        takes_s = min(transit_s(record.in_doubt, peers), self._timing.limit_s)
        self._in_transit = _LargePromise(ballot, now, now + takes_s) if takes_s else None

    def _on_accept_written(self, event: Written, op: AcceptOp, now: float) -> None:
        if event.verdict is WriteVerdict.DONE:
            self._accepted_at = now
            self._settle_at = self._next_settle(now)
            if op.change is None:
                self._drop_stages(op.base, op.ballot)

        lagging = self._in_phase(Phase.CATCHING_UP)
        for session in self._in_phase(Phase.ACCEPTING):
            message = session.message
            if not isinstance(message, Prepare | Abort) or message.ballot != op.ballot:
                continue
            match event.verdict:
                case WriteVerdict.DONE | WriteVerdict.REPEATED:
                    self._vote(session, VoteKind.YES)
                case WriteVerdict.REFUSED if event.record.promised <= op.ballot:
                    self._vote(session, VoteKind.NO, JOURNAL_REFUSED)
                case WriteVerdict.REFUSED:
                    self._refuse(session, promised=event.record.promised)
                case WriteVerdict.DIVERGENT:
                    self._diverged(
                        session, f"ballot {op.ballot} or version {op.base.version} has two values"
                    )
                case WriteVerdict.MOVED if self.register.position == event.record.committed:
                    self._again(session, now)
                case WriteVerdict.MOVED:
                    # A newer change was committed, and its event is about to arrive. Wait for the
                    # event before retrying.
                    session.move(VoterTrigger.LAG)

        for session in lagging:
            self._again(session, now)

    def _on_committed(self, event: Committed, now: float) -> None:
        self.record = self.record.at(event.register.position)
        if event.register.voters != self.register.voters:
            self.abstains = abstention(self.me, event.register.voters, self._departed)
        self.register = event.register
        self._staged.pop(event.change.position.digest, None)

        own = self.record.accepted.change if self.record.accepted else None
        winner = event.change
        if own is not None and own.base == winner.base and own.position != winner.position:
            reason = f"another change took its place at version {event.register.position.version}"
            self._out.append(Aborted(own, reason))

        self._held.clear()
        self._drop_stages(event.change.base)
        self._release_held(now)
        for session in self._in_phase(Phase.CATCHING_UP, Phase.INFERRING):
            self._again(session, now)

    def _on_staged(self, event: ObjectsStaged, now: float) -> None:
        for session in self._in_phase(Phase.STAGING):
            message = session.message
            if not isinstance(message, Prepare) or message.change.position.digest != event.digest:
                continue
            if event.problem:
                self._vote(session, VoteKind.NO, event.problem)
            else:
                self._keep_staged(message.change, message.ballot)
                self._again(session, now)

    def _on_keepalive(self, ballot: Ballot, now: float) -> None:
        """Gives more time to a ballot whose coordinator still waits for it, and holds back rival
        claims meanwhile (C14)."""
        for session in self._sessions.values():
            if not isinstance(session.message, Commit) and session.message.ballot == ballot:
                session.deadline_at = max(session.deadline_at, now + self._timing.prepare_s)
        if self.record.in_doubt is not None and self.record.accepted_ballot == ballot:
            self._accepted_at = now
            self._settle_at = self._next_settle(now)
            self._held.clear()
            for session in self._in_phase(Phase.HELD):
                session.held_until = min(now + self._timing.hold_s, session.deadline_at)

    def _keep_alive(self, now: float) -> float:
        """Tells each coordinator whose request has waited for a while that this voter is working on
        it (C14), or that its promise is on the way (C16).
        Returns when the next keepalives are due."""
        timing = self._timing
        version = self.register.position.version
        latest: dict[NodeId, Ballot] = {}
        since = math.inf
        for session in self._sessions.values():
            message = session.message
            if isinstance(message, Prepare) and message.change.base.version < version:
                continue  # that version is decided, so nobody needs to wait for its round
            if not isinstance(message, Commit) and now < session.arrived_at + timing.limit_s:
                latest[session.sender] = max(message.ballot, latest.get(session.sender, NO_BALLOT))
                since = min(since, session.arrived_at)
        if promise := self._in_transit:
            latest.setdefault(promise.ballot.node, promise.ballot)
            since = min(since, promise.sent_at)

        if now >= max(since, self._kept_alive_at) + timing.keepalive_s:
            self._kept_alive_at = now
            self._out += (SendKeepalive((sender,), ballot) for sender, ballot in latest.items())
        return max(since, self._kept_alive_at) + timing.keepalive_s

    def _on_time(self, now: float) -> None:
        """Handle deadlines: answer overdue requests with ``lagging``, release held claims, and
        settle an overdue doubt (R1). A request whose write has begun waits for that write."""
        doubts = not self.aside and self.record.in_doubt is not None
        if self._in_transit and not self._awaited(self._in_transit, now):
            self._in_transit = None
        if not doubts and not self._sessions and not self._in_transit:
            return
        self._release_held(now)
        for session in list(self._sessions.values()):
            if now >= session.deadline_at and session.phase not in (Phase.HELD, *_WRITING):
                self._too_late(session, f"still {session.phase.value} at the deadline")
        if doubts and now >= self._settle_at:
            self._settle_at = self._next_settle(now)
            self._out.append(Settle())

        waiting = [session for session in self._sessions.values() if session.phase not in _WRITING]
        wake_times = [
            session.held_until if session.phase is Phase.HELD else session.deadline_at
            for session in waiting
        ]
        if doubts:
            wake_times.append(self._settle_at)
        if self._sessions or self._in_transit:
            keepalive_at = self._keep_alive(now)
            if keepalive_at < math.inf:
                wake_times.append(keepalive_at)
        if wake_times:
            self._out.append(Wake(min(wake_times)))

    def _awaited(self, promise: _LargePromise, now: float) -> bool:
        """Whether the claim's sender may still be waiting for this promise."""
        return (
            now < promise.arrives_by
            and promise.ballot >= self.record.promised
            and promise.ballot.node not in self._suspected
        )

    def _too_late(self, session: VoterSession, reason: str) -> None:
        self._vote(session, VoteKind.LAGGING, reason)

    # ------------------------------------------------------------ helpers

    def _keep_staged(self, change: Change, ballot: Ballot) -> None:
        """Record a staged change, with the highest ballot at which it was prepared."""
        digest = change.position.digest
        if digest in self._staged:
            _, known_ballot = self._staged[digest]
            ballot = max(known_ballot, ballot)
        self._staged[digest] = (change, ballot)

    def _drop_stages(self, base: Position, below: Ballot | None = None) -> None:
        """Discard the staged changes that an abort (V4) or a commit on ``base`` has ruled out."""
        for digest, (change, ballot) in list(self._staged.items()):
            if change.base.version <= base.version and (below is None or ballot < below):
                del self._staged[digest]
                self._out.append(Discard(change))

    def _next_settle(self, now: float) -> float:
        prepare_s = self._timing.of(self.record.in_doubt).prepare_s
        jitter_s = self._spread * self._timing.doubt_jitter_s
        return now + prepare_s + jitter_s

    def _in_phase(self, *phases: Phase) -> list[VoterSession]:
        if not self._sessions:
            return []
        return [session for session in self._sessions.values() if session.phase in phases]

    def _again(self, session: VoterSession, now: float) -> None:
        session.move(VoterTrigger.RECHECK)
        if self.aside:
            self._refuse(session, f"set aside: {self.aside}")
        else:
            self._examine(session, now)

    def _answer(self, session: VoterSession, reply: TransportReply) -> None:
        self._end(session)
        self._out.append(Reply(session.request, reply))

    def _end(self, session: VoterSession) -> None:
        session.move(VoterTrigger.ANSWER)
        del self._sessions[session.request]

    def _promise(self, session: VoterSession, ballot: Ballot, record: AcceptorRecord) -> None:
        """Send the promise. It names the same voter set as the claim, even if a handover was
        committed in the meantime (P1)."""
        promise = Promise(
            repository=self.register.repository,
            voters=session.message.voters,
            ballot=ballot,
            incarnation=self._incarnation,
            accepted=record.unsettled,
            committed=record.committed,
            staged=False,
        )
        self._answer(session, promise)

    def _vote(self, session: VoterSession, kind: VoteKind, reason: str = "") -> None:
        message = session.message
        if not isinstance(message, Prepare | Abort):
            self._refuse(session, reason)
            return
        none = isinstance(message, Abort)
        position = message.base if isinstance(message, Abort) else message.change.position
        vote = Vote(
            repository=message.repository,
            voters=message.voters,
            ballot=message.ballot,
            quorum=message.quorum,
            kind=kind,
            position=position,
            committed=self.register.position,
            incarnation=self._incarnation,
            none=none,
            reason=reason,
        )
        self._answer(session, vote)

    def _refuse(
        self, session: VoterSession, reason: str = "", promised: Ballot | None = None
    ) -> None:
        message = session.message
        if isinstance(message, Commit):
            self._end(session)  # a commit has no reply (V3)
        else:
            promised = promised or self.record.promised
            self._answer(session, Refused(message.repository, message.ballot, promised, reason))

    def _diverged(self, session: VoterSession, reason: str) -> None:
        self._alarm(reason)
        self._refuse(session, f"set aside: {reason}")

    def _alarm(self, reason: str) -> None:
        self.aside = SetAside(Cause.HISTORY, reason)
        self._out.append(Alarm(reason, set_aside=True))


def _committed_by(message: TransportRequest) -> Position:
    """Return the position proven committed by this request."""
    match message:
        case Claim():
            return message.committed or ORIGIN
        case Prepare():
            return message.change.base
        case Abort():
            return message.base
        case Commit():
            return message.position
