"""The states of a coordinator, and the table of its transitions (C1–C8).

``node/protocol/STATES.md`` shows this table as a diagram; ``coordinator.py`` fires the triggers.
"""

from collections.abc import Mapping
from enum import Enum


class State(Enum):
    """What the coordinator is doing."""

    IDLE = "idle"
    """The coordinator owns no round and has no work."""
    CLAIMING = "claiming"
    """The coordinator is writing its own promise and collecting the peers' promises."""
    LEARNING = "learning"
    """Catching up to a higher committed version reported in a promise (C3)."""
    STAGING = "staging"
    """Staging the objects of a change found by the claim (C3)."""
    OWNING = "owning"
    """The coordinator owns the round, and no change is in flight."""
    ISSUING = "issuing"
    """The next proposal is not sent yet.
    This lasts only if the node must accept it durably first (C15)."""
    PREPARING = "preparing"
    """Counting votes for a change."""
    ABORTING = "aborting"
    """Counting votes for "no change"."""
    DECIDING = "deciding"
    """A quorum voted yes; the commit is being signed."""
    WAITING = "waiting"
    """Pausing before the next claim, after ownership was lost or a claim failed."""
    SET_ASIDE = "set aside"
    """An alarm was raised; the coordinator proposes nothing any more."""


class Trigger(Enum):
    """Why the state changes."""

    WORK = "something to do"
    LISTED = "this node has listed the repository"
    BEHIND = "a promise is ahead"
    FOUND = "a change was found"
    CLEAR = "nothing must be finished"
    ISSUE = "next attempt"
    SENT_CHANGE = "prepare sent"
    SENT_NONE = "abort sent"
    QUORUM = "quorum counted"
    BLOCKED = "blocking set counted"
    DECIDED = "commit is signed"
    LOST = "ownership lost or overtaken"
    REST = "nothing left to do"
    ALARM = "alarm"


_ENDS: Mapping[Trigger, State] = {Trigger.LOST: State.WAITING, Trigger.ALARM: State.SET_ASIDE}

TRANSITIONS: Mapping[State, Mapping[Trigger, State]] = {
    State.IDLE: {Trigger.WORK: State.CLAIMING, Trigger.LISTED: State.OWNING, **_ENDS},
    State.CLAIMING: {
        Trigger.BEHIND: State.LEARNING,
        Trigger.FOUND: State.STAGING,
        Trigger.CLEAR: State.OWNING,
        Trigger.ISSUE: State.ISSUING,
        **_ENDS,
    },
    State.LEARNING: {
        Trigger.FOUND: State.STAGING,
        Trigger.CLEAR: State.OWNING,
        Trigger.ISSUE: State.ISSUING,
        **_ENDS,
    },
    State.STAGING: {Trigger.ISSUE: State.ISSUING, **_ENDS},
    State.OWNING: {Trigger.ISSUE: State.ISSUING, **_ENDS},
    State.ISSUING: {
        Trigger.SENT_CHANGE: State.PREPARING,
        Trigger.SENT_NONE: State.ABORTING,
        **_ENDS,
    },
    State.PREPARING: {Trigger.QUORUM: State.DECIDING, Trigger.ISSUE: State.ISSUING, **_ENDS},
    State.ABORTING: {Trigger.BLOCKED: State.OWNING, **_ENDS},
    State.DECIDING: {Trigger.DECIDED: State.OWNING, **_ENDS},
    State.WAITING: {Trigger.WORK: State.CLAIMING, Trigger.REST: State.IDLE, **_ENDS},
    State.SET_ASIDE: {Trigger.ALARM: State.SET_ASIDE, Trigger.LOST: State.SET_ASIDE},
}
