"""Fault points: places where a test can kill this process, to see how the other nodes react.

They are off unless ``Config.fault_points`` names them. A fault first writes a line to stderr, so
that a test can count it.
"""

import os
import signal
import sys
from collections.abc import Collection
from enum import Enum


class FaultPoint(Enum):
    """The points at which a test can kill the process."""

    BEFORE_DECISION = "before-decision"
    """The coordinator has counted a quorum, but has neither written nor sent its decision."""
    BEFORE_COMMIT_SENT = "before-commit-sent"
    """The coordinator's decision has taken effect, but has been neither written to disk nor sent to
    any peer."""
    AFTER_ACCEPT = "after-accept"
    """A voter has durably accepted the change, but has not sent its vote."""


class Faults:
    """Kills this process (SIGKILL) at the armed points."""

    def __init__(self, armed: Collection[FaultPoint] = ()) -> None:
        self._armed = frozenset(armed)

    def hit(self, point: FaultPoint) -> None:
        """Kills the process if this point is armed."""
        if point in self._armed:
            sys.stderr.write(f"fault {point.value} fired\n")
            sys.stderr.flush()
            os.kill(os.getpid(), signal.SIGKILL)
