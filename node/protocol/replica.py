"""One repository on one node, as a single state machine: its voter, its coordinator, and the
committed value that they share.

The voter and the coordinator are the machine's two *halves*. Each event goes to the half that it is
meant for, or to both, the voter first. Five rules hold both in real nodes and in simulations:

- A decided change that this node has accepted takes effect at once (J1). History from peers takes
  effect when it is written.
- The halves receive new history (``Committed``) before they receive the result of the write.
- A keepalive that one half sends also reaches the other half (C14).
- If either half raises an alarm, the voter and the coordinator are both set aside before they do
  anything else.
- If a half raises an exception, its effects are lost and its state cannot be trusted. The replica
  is set aside. If that half raises a second exception, it receives no more events.

Signatures, disk and network are outside the machine. The host performs the effects, in order.
"""

import math
from collections.abc import Callable
from typing import Protocol

from node.protocol.consensus.acceptor import AcceptorRecord, CommitOp, SnapshotOp, WriteVerdict
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.consensus.voter import Voter
from node.protocol.effects import (
    Alarm,
    Apply,
    Broke,
    CheckHistory,
    Effect,
    KeepAside,
    SendKeepalive,
    Wake,
    WriteLater,
)
from node.protocol.events import (
    Announced,
    Committed,
    Decided,
    Delayed,
    EndRounds,
    Event,
    Keepalive,
    Listed,
    Ready,
    Received,
    Requested,
    Resumed,
    Returned,
    SettleNow,
    Submitted,
    Tick,
    Withdrawn,
    Written,
)
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId
from node.protocol.model.register import Register
from node.protocol.model.table import Unreadable
from node.protocol.recovery.incarnations import FIRST, Incarnations
from node.protocol.timing import Timing


class Machine(Protocol):
    """A voter or a coordinator."""

    def handle(self, event: Event, now: float) -> list[Effect]: ...


class Replica:
    """Routes events to a voter and a coordinator. ``register`` is the committed value.
    ``aside`` says why voting stopped."""

    def __init__(
        self,
        voter: Machine,
        coordinator: Machine,
        register: Register,
        aside: SetAside | None = None,
        applied: Callable[[Register, Change], Register] = Register.applied,
    ) -> None:
        """The caller may pass a caching function as ``applied``."""
        self.register = register
        self.aside = aside
        self._halves = (_Half(voter), _Half(coordinator))
        self._applied = applied
        self._out: list[Effect] = []
        self._decisions: list[Decided] = []
        """The decisions that the voter has reported.
        They take effect once the coordinator has handled the current event."""
        self._keepalives: list[tuple[_Half, Keepalive]] = []
        """The keepalives that one half has sent, each with the other half."""
        self._wakes_at = -math.inf
        """The time of the last wake-up requested from the host.
        The host sends the first tick without being asked."""

    def handle(self, event: Event, now: float) -> list[Effect]:
        """Handle one event and return its effects in order.
        At most one effect is a wake-up, which replaces the earlier one."""
        self._out = []
        self._route(event, now)
        while self._decisions:
            decided = self._decisions.pop(0)
            self._decided(decided, now)
        while self._keepalives:
            half, keepalive = self._keepalives.pop(0)
            self._deliver(half, keepalive, now)

        voter, coordinator = self._halves
        wakes_at = min(voter.wakes_at, coordinator.wakes_at)
        if wakes_at != self._wakes_at and wakes_at != math.inf:
            self._wakes_at = wakes_at
            self._out.append(Wake(wakes_at))

        out = self._out
        self._out = []
        return out

    def can_handle(self, event: Requested | Submitted) -> bool:
        """Whether the event's recipient, the voter or the coordinator, still handles events."""
        voter, coordinator = self._halves
        recipient = coordinator if isinstance(event, Submitted) else voter
        return not recipient.broken

    def _route(self, event: Event, now: float) -> None:
        voter, coordinator = self._halves
        match event:
            case Requested():
                self._deliver(voter, event, now)
            case (
                Submitted()
                | Announced()
                | Listed()
                | Returned()
                | Received()
                | SettleNow()
                | EndRounds()
                | Ready()
                | Withdrawn()
                | Delayed()
                | Resumed()
            ):
                self._deliver(coordinator, event, now)
            case Tick():
                self._wakes_at = math.inf
                for half in self._halves:
                    if half.wakes_at <= now:
                        half.wakes_at = math.inf
                        self._deliver(half, event, now)
            case SetAside():
                self._set_aside(event, now)
            case Decided():
                self._decided(event, now)
            case Written(CommitOp(change=change), WriteVerdict.DONE) if (
                change.base == self.register.position
            ):
                self._commit(change, event.certificate, now)
                self._deliver_to_both(event, now)
            case Written(SnapshotOp() as op, WriteVerdict.DONE) if (
                op.change.base.version >= self.register.position.version
            ):
                self._skip(op, event.certificate, now)
                self._deliver_to_both(event, now)
            case _:
                self._deliver_to_both(event, now)

    def _decided(self, decided: Decided, now: float) -> None:
        """Commit a decided change.
        Its journal write is queued ahead of anything that depends on it (J1)."""
        change = decided.change
        certificate = decided.certificate
        if change.base == self.register.position:
            self._out.append(WriteLater(CommitOp(change.repository, change), certificate))
            self._commit(change, certificate, now)
        elif certificate is not None:
            self._out.append(CheckHistory(certificate))

    def _commit(self, change: Change, certificate: Certificate | None, now: float) -> None:
        self.register = self._applied(self.register, change)
        if change.value and change.value != self.register.value and self.aside is None:
            # A quorum computed another value (K6).
            detail = f"its value is not that of version {change.position.version}"
            self._alarm(SetAside(Cause.INTERNAL_ERROR, detail), now)
        self._out.append(Apply(change, self.register, certificate))
        self._deliver_to_both(Committed(change, self.register, certificate), now)

    def _skip(self, op: SnapshotOp, certificate: Certificate | None, now: float) -> None:
        """Jump to a snapshot's value, skipping the versions in between (K9)."""
        self.register = op.register
        self._out.append(Apply(op.change, op.register, certificate, snapshot=True))
        self._deliver_to_both(Committed(op.change, op.register, certificate), now)

    def _deliver_to_both(self, event: Event, now: float) -> None:
        for half in self._halves:
            self._deliver(half, event, now)

    def _deliver(self, half: _Half, event: Event, now: float) -> None:
        if half.broken:
            return
        try:
            effects = half.machine.handle(event, now)
        except Exception as error:
            self._out.append(Broke(error))
            if self.aside is None:
                cause = Cause.DAMAGED if isinstance(error, Unreadable) else Cause.INTERNAL_ERROR
                self._alarm(SetAside(cause, f"see this node's log: {error!r}"), now)
            else:
                half.broken = True
            return

        for effect in effects:
            if isinstance(effect, Wake):
                half.wakes_at = effect.at
            elif isinstance(effect, Decided):
                self._decisions.append(effect)
            elif isinstance(effect, Alarm) and effect.set_aside:
                self._alarm(SetAside(Cause.HISTORY, effect.reason), now)
            else:
                self._out.append(effect)
                if isinstance(effect, SendKeepalive):
                    voter, coordinator = self._halves
                    other = coordinator if half is voter else voter
                    self._keepalives.append((other, Keepalive(effect.ballot.node, effect.ballot)))

    def _alarm(self, aside: SetAside, now: float) -> None:
        self._out.append(KeepAside(aside))
        self._set_aside(aside, now)

    def _set_aside(self, aside: SetAside, now: float) -> None:
        if self.aside is None:
            self.aside = aside
            self._deliver_to_both(aside, now)


class _Half:
    __slots__ = ("broken", "machine", "wakes_at")

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.wakes_at = -math.inf
        """When this machine needs its next tick.
        The voter and the coordinator both receive a first tick at startup."""
        self.broken = False


def machines(
    me: NodeId,
    record: AcceptorRecord,
    register: Register,
    timing: Timing,
    *,
    now: float,
    quorum_rule: str = "majority",
    spread: float = 0.0,
    aside: SetAside | None = None,
    incarnation: int = FIRST,
    incarnations: Incarnations = (),
    departed: int = 0,
) -> tuple[Voter, Coordinator]:
    """Build a replica's voter and coordinator from its journal state.

    ``spread`` is a number in [0, 1) that adds jitter to their pauses.
    ``handover.abstention`` explains the ``departed`` argument."""
    voter = Voter(
        me,
        incarnation,
        record,
        register,
        timing,
        now=now,
        spread=spread,
        aside=aside,
        departed=departed,
    )
    coordinator = Coordinator(
        me,
        record,
        register,
        timing,
        quorum_rule=quorum_rule,
        spread=spread,
        aside=aside,
        incarnation=incarnation,
        incarnations=incarnations,
        departed=departed,
    )
    return voter, coordinator
