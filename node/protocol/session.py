"""One request under way at a voter, and the table of its transitions.

A session begins when a claim, prepare, abort or commit arrives, and ends with its one answer. ``docs/protocol.md`` shows this
table as a diagram; ``voter.py`` pulls the triggers.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from node.protocol.ids import NodeId
from node.protocol.messages import TransportRequest


class Phase(Enum):
    """Where one request stands."""

    ARRIVED = "arrived"
    """Not examined yet."""
    HELD = "held"
    """C7: another node's claim waits, once, for a recent change to be decided."""
    PROMISING = "promising"
    """V1: the promise is being written."""
    CATCHING_UP = "catching up"
    """V2, V3: history on this node ends before the request's base; waiting for it to grow."""
    INFERRING = "inferring"
    """V2: the base proves that the change accepted here is committed; it is about to count."""
    STAGING = "staging"
    """V2: objects are being downloaded and checked."""
    ACCEPTING = "accepting"
    """V2, V4: the acceptance is being written."""
    ANSWERED = "answered"
    """The reply is sent. A commit has none."""


class VoterTrigger(Enum):
    """Why a session moves on."""

    HOLD = "young change in doubt"
    PROMISE = "may be promised"
    LAG = "own history is short"
    INFER = "base proves own change"
    STAGE = "objects not staged"
    ACCEPT = "everything checked"
    LOOK_AGAIN = "something moved"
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
    Phase.CATCHING_UP: {VoterTrigger.LOOK_AGAIN: Phase.ARRIVED, VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.INFERRING: {VoterTrigger.LOOK_AGAIN: Phase.ARRIVED, VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.STAGING: {VoterTrigger.LOOK_AGAIN: Phase.ARRIVED, VoterTrigger.ANSWER: Phase.ANSWERED},
    Phase.ACCEPTING: {
        VoterTrigger.LOOK_AGAIN: Phase.ARRIVED,
        VoterTrigger.LAG: Phase.CATCHING_UP,
        VoterTrigger.ANSWER: Phase.ANSWERED,
    },
    Phase.ANSWERED: {},
}


@dataclass(slots=True)
class VoterSession:
    """One request under way."""

    request: int
    sender: NodeId
    message: TransportRequest
    deadline_at: float
    obstacle: str = ""
    """Why this node can accept no change."""
    phase: Phase = Phase.ARRIVED
    held_until: float = 0.0

    def move(self, trigger: VoterTrigger) -> None:
        """The only writer of ``phase``."""
        self.phase = TRANSITIONS[self.phase][trigger]

    def __repr__(self) -> str:
        return f"<VoterSession {self.request} {type(self.message).__name__} of {self.sender} {self.phase.name}>"
