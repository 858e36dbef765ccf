"""The steps of a rejoining node, and the table of their transitions (R4).

``node/protocol/STATES.md`` shows this table as a diagram; ``rejoin.py`` fires the triggers.
"""

from collections.abc import Mapping
from enum import Enum


class RejoinStep(Enum):
    """The current step of an attempt to rejoin.
    Until ``DONE``, a flag on disk records that the node is rejoining."""

    WAITING = "waiting"
    """Pausing between two attempts."""
    ASKING = "asking"
    """Asking the peers for this node's newest known incarnation.
    A majority must answer, not counting this node (R4.1)."""
    KEEPING = "keeping"
    """Writing the new incarnation number, so that no later attempt requests the same number."""
    ENROLLING = "enrolling"
    """Waiting for a majority to store the new incarnation (R4.1)."""
    LISTING = "listing"
    """Fetching every repository's acceptor record from the same majority (R4.2)."""
    LEARNING = "learning"
    """Restoring each repository: its history, its staged objects and its acceptor record (R4.3)."""
    CLEARING = "clearing"
    """Removing the rejoin flag from the disk, now that everything is restored (R4.4)."""
    DONE = "done"
    """The node is a member again."""


class RejoinTrigger(Enum):
    """Why a rejoining node changes its step."""

    RESUME = "pause is over"
    KNOWN = "a majority told"
    KEPT = "number is durable"
    GRANTED = "a majority stored it"
    LISTED = "every list is complete"
    LEARNED = "every repository is learned"
    CLEARED = "flag is cleared"
    AGAIN = "interrupted"


_AGAIN: Mapping[RejoinTrigger, RejoinStep] = {RejoinTrigger.AGAIN: RejoinStep.WAITING}

TRANSITIONS: Mapping[RejoinStep, Mapping[RejoinTrigger, RejoinStep]] = {
    RejoinStep.WAITING: {RejoinTrigger.RESUME: RejoinStep.ASKING},
    RejoinStep.ASKING: {RejoinTrigger.KNOWN: RejoinStep.KEEPING, **_AGAIN},
    RejoinStep.KEEPING: {RejoinTrigger.KEPT: RejoinStep.ENROLLING, **_AGAIN},
    RejoinStep.ENROLLING: {RejoinTrigger.GRANTED: RejoinStep.LISTING, **_AGAIN},
    RejoinStep.LISTING: {RejoinTrigger.LISTED: RejoinStep.LEARNING, **_AGAIN},
    RejoinStep.LEARNING: {RejoinTrigger.LEARNED: RejoinStep.CLEARING, **_AGAIN},
    RejoinStep.CLEARING: {RejoinTrigger.CLEARED: RejoinStep.DONE, **_AGAIN},
    RejoinStep.DONE: {},
}
