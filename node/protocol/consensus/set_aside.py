"""Why a replica is set aside: it casts no votes and serves no reads until the cause is removed.

Causes are ordered by how hard they are to remove. The first reason is kept, because later ones
usually follow from it. Only a reason that is harder to remove replaces it, so that fixing the
easier problem does not put the replica back into service.
"""

from dataclasses import dataclass
from enum import IntEnum


class Cause(IntEnum):
    """Why a replica is set aside.
    The journal stores ``DAMAGED``, ``INTERNAL_ERROR`` and ``HISTORY`` by name."""

    CLOSED = 1
    """The in-memory replica is closed. The next request loads a new one."""
    NOT_APPLIED = 2
    """A committed change cannot be written to disk.
    The node replays the journal at its next start."""
    DAMAGED = 3
    """The stored data differs from what was written. The node repairs it without an operator."""
    INTERNAL_ERROR = 4
    """The program raised an unexpected exception.
    An operator can clear this by requesting a repair."""
    HISTORY = 5
    """Two different values were seen for one ballot or version, or a promise was lowered.
    A repair cannot clear this cause."""


@dataclass(frozen=True, slots=True)
class SetAside:
    """The reason that a replica is set aside.
    It is also the event that notifies the voter and the coordinator."""

    cause: Cause
    detail: str

    def __str__(self) -> str:
        return _BEGINNING.get(self.cause, "") + self.detail


_BEGINNING = {Cause.DAMAGED: "damaged: ", Cause.INTERNAL_ERROR: "internal error: "}


def harder(known: SetAside | None, other: SetAside) -> SetAside:
    """Return the reason that is harder to remove. On a tie, keep ``known``, which came first."""
    return other if known is None or other.cause > known.cause else known
