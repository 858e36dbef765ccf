"""One request in progress at a voter, and the table of its transitions.

A session begins when a claim, prepare, abort or commit arrives, and ends with its one answer.
``node/protocol/STATES.md`` shows this table as a diagram; ``voter.py`` fires the triggers.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from node.protocol.messages import TransportRequest
from node.protocol.model.ids import NodeId


class Phase(Enum):
    """How far a voter has processed one request."""

    ARRIVED = "arrived"
    """The request has not been examined yet."""
    HELD = "held"
    """Another node's claim is delayed so that a recent change can be decided first.
    A claim is delayed only once (C7)."""
    PROMISING = "promising"
    """The promise is being written (V1)."""
    CATCHING_UP = "catching up"
    """This node's history ends before the request's base, so the request waits for catch-up (V2,
    V3)."""
    INFERRING = "inferring"
    """The request builds on this node's accepted change, so that change must be committed.
    It takes effect next (V2)."""
    STAGING = "staging"
    """The change's objects are being downloaded and checked (V2)."""
    ACCEPTING = "accepting"
    """The acceptance is being written (V2, V4)."""
    ANSWERED = "answered"
    """The reply has been sent, unless the request was a commit, which has no reply."""


class VoterTrigger(Enum):
    """Why a session changes its phase."""

    HOLD = "young change in doubt"
    PROMISE = "may be promised"
    LAG = "own history is short"
    INFER = "base proves own change"
    STAGE = "objects not staged"
    ACCEPT = "everything checked"
    RECHECK = "something moved"
    ANSWER = "answered"


TRANSITIONS: Mapping[Phase, Mapping[VoterTrigger, Phase]] = {
    Phase.ARRIVED: {
        VoterTrigger.HOLD: Phase.HELD,
        VoterTrigger.PROMISE: Phase.PROMISING,
        VoterTrigger.LAG: Phase.CATCHING_UP,
        VoterTrigger.INFER: Phase.INFERRING,
        VoterTrigger.STAGE: Phase.STAGING,
        VoterTrigger.ACCEPT: Phase.ACCEPTING,
        VoterTrigger.ANSWER: Phase.ANSWERED,
    },
    Phase.HELD: {VoterTrigger.PROMISE: Phase.PROMISING, VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.PROMISING: {VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.CATCHING_UP: {VoterTrigger.RECHECK: Phase.ARRIVED, VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.INFERRING: {VoterTrigger.RECHECK: Phase.ARRIVED, VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.STAGING: {VoterTrigger.RECHECK: Phase.ARRIVED, VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.ACCEPTING: {
        VoterTrigger.RECHECK: Phase.ARRIVED,
        VoterTrigger.LAG: Phase.CATCHING_UP,
        VoterTrigger.ANSWER: Phase.ANSWERED,
    },
    Phase.ANSWERED: {},
}


@dataclass(slots=True)
class VoterSession:
    """One request in progress at a voter."""

    request: int
    sender: NodeId
    message: TransportRequest
    deadline_at: float
    obstacle: str = ""
    """Why this node cannot accept any change."""
    phase: Phase = Phase.ARRIVED
    held_until: float = 0.0
    arrived_at: float = 0.0

    def move(self, trigger: VoterTrigger) -> None:
        """Make a transition. Nothing else writes ``phase``."""
        self.phase = TRANSITIONS[self.phase][trigger]

    def __repr__(self) -> str:
        return (
            f"<VoterSession {self.request} {type(self.message).__name__} of {self.sender} "
            f"{self.phase.name}>"
        )
