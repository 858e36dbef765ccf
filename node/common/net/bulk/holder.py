"""The states in which a connection passes between the event loop and a pump (``layer.py``).

    LOOP ──▶ LENDING ──▶ PUMP ──▶ RETURNING ──▶ LOOP

A connection changes hands only when its current holder has no unsent output. Output that is written
during a change waits in a backlog, which only a pump can send.
"""

from enum import Enum, auto


class Holder(Enum):
    """Who may use a connection's socket and its TLS state."""

    LOOP = auto()
    """The event loop reads and writes."""
    LENDING = auto()
    """The event loop writes the rest of its output, and then starts a pump."""
    PUMP = auto()
    """A pump reads and writes."""
    RETURNING = auto()
    """The pump writes the rest of its output, and then stops."""
    NOBODY = auto()
    """The connection was aborted or lost. A thread may still have the TLS state."""


class Change(Enum):
    """What makes a connection change hands."""

    WANTED = auto()
    """A large body has begun, or there is a backlog."""
    UNWANTED = auto()
    """The large body has ended, and there is no backlog for a future pump."""
    PUMP_STARTED = auto()
    PUMP_STOPPED = auto()
    LOST = auto()


TRANSITIONS: dict[Holder, dict[Change, Holder]] = {
    Holder.LOOP: {
        Change.WANTED: Holder.LENDING,
        Change.UNWANTED: Holder.LOOP,
        Change.LOST: Holder.NOBODY,
    },
    Holder.LENDING: {
        Change.WANTED: Holder.LENDING,
        Change.UNWANTED: Holder.LOOP,
        Change.PUMP_STARTED: Holder.PUMP,
        Change.LOST: Holder.NOBODY,
    },
    Holder.PUMP: {
        Change.WANTED: Holder.PUMP,
        Change.UNWANTED: Holder.RETURNING,
        Change.LOST: Holder.NOBODY,
    },
    Holder.RETURNING: {
        Change.WANTED: Holder.RETURNING,  # a pump that was told to finish cannot be kept
        Change.UNWANTED: Holder.RETURNING,
        Change.PUMP_STOPPED: Holder.LOOP,
        Change.LOST: Holder.NOBODY,
    },
    Holder.NOBODY: {
        Change.WANTED: Holder.NOBODY,
        Change.UNWANTED: Holder.NOBODY,
        Change.LOST: Holder.NOBODY,
    },
}
