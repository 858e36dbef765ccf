"""Lists the pending timers of a node's state machines, and fires them.

Firing a timer moves that one deadline into the past, and sends the machine a ``Tick``. The search
has no other model of time; ``copying.py`` explains why.
"""

from collections.abc import Iterable
from dataclasses import replace

from node.protocol.consensus.batch import Pending
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.coordinator_states import State
from node.protocol.consensus.proposal import ProposalKind
from node.protocol.consensus.session import Phase
from node.protocol.consensus.voter import Voter
from node.protocol.recovery.rejoin import Rejoin
from node.protocol.recovery.rejoin_states import RejoinStep
from tests.simulation.exhaustive.actions import Timer
from tests.simulation.exhaustive.copying import PAST

JUST_PAST = -0.1
"""An expired deadline.
It is less than ``Timing.abort_s`` in the past, so the client is not yet told ``unknown``."""

_UNDER_WAY = (State.PREPARING, State.ABORTING)


def pending(voter: Voter, coordinator: Coordinator) -> Iterable[Timer]:
    """Every timer that may fire now, in a fixed order."""
    if voter.record.in_doubt is not None and not voter.aside:
        yield Timer("settle")
    for session in voter._sessions.values():
        if session.phase not in (Phase.PROMISING, Phase.ACCEPTING):
            yield Timer("too late", session.request)
    state = coordinator.state
    proposal = coordinator._proposal
    if state is State.WAITING:
        yield Timer("resume")
    if state in (State.CLAIMING, State.LEARNING):
        yield Timer("claim over")
        if state is State.CLAIMING and coordinator._claim_sent:
            yield Timer("claim again")
    if state in _UNDER_WAY and proposal is not None:
        if proposal.kind is ProposalKind.NEW:
            yield Timer("deadline")
        yield Timer("send again")
    clients = coordinator._clients
    if coordinator._readiness is not None and clients.queued:
        yield Timer("not ready")
    doubted = clients.doubt.pendings if clients.doubt is not None else []
    if any(not one.answered for one in doubted) or clients._queue:
        yield Timer("give up")
    delegated = coordinator._delegations._delegated
    if any(not one.recalled for one in delegated):
        yield Timer("recall")
    if any(one.recalled and not one.pending.answered for one in delegated):
        yield Timer("recall too late")


def pending_at(rejoin: Rejoin) -> Iterable[Timer]:
    """Yields the timers that may fire now on a rejoining node."""
    if rejoin.step is RejoinStep.WAITING:
        yield Timer("rejoin pause")
    elif rejoin.step in (RejoinStep.ASKING, RejoinStep.ENROLLING, RejoinStep.LISTING):
        yield Timer("rejoin ask again")
        yield Timer("rejoin too late")


def fire_at(timer: Timer, rejoin: Rejoin) -> None:
    if timer.name == "rejoin ask again":
        rejoin._resend_at = PAST
    else:
        rejoin._until = PAST


def fire(timer: Timer, voter: Voter, coordinator: Coordinator) -> Voter | Coordinator:
    """Sets the deadline to the past. Returns the machine that needs the ``Tick``."""
    proposal = coordinator._proposal
    clients = coordinator._clients
    match timer.name:
        case "settle":
            voter._settle_at = PAST
            return voter
        case "too late":
            voter._sessions[timer.request].deadline_at = PAST
            return voter
        case "not ready":
            coordinator._readiness.deadline_at = PAST
        case "resume":
            coordinator._turns.resume_at = PAST
        case "claim over":
            coordinator._claim_deadline_at = PAST
        case "claim again":
            coordinator._claim_resend_at = PAST
        case "deadline":
            assert proposal is not None
            proposal.deadline_at = PAST
            if clients.doubt is not None:
                _expire(clients.doubt.pendings, JUST_PAST)
        case "send again":
            assert proposal is not None
            proposal.resend_at = PAST
        case "give up":
            _expire(clients._queue, PAST)
            if clients.doubt is not None:
                _expire(clients.doubt.pendings, PAST)
        case "recall":
            for one in coordinator._delegations._delegated:
                one.recall_at = PAST
        case "recall too late":
            _expire(
                [one.pending for one in coordinator._delegations._delegated if one.recalled], PAST
            )
        case _:
            raise ValueError(f"no timer is called {timer.name!r}")
    return coordinator


def _expire(pendings: list[Pending], at: float) -> None:
    for one in pendings:
        one.submitted = replace(one.submitted, deadline_at=min(at, one.submitted.deadline_at))
