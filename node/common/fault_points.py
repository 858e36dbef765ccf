"""Fault points: places where a test can kill this process, to see how the other nodes react.

They are off unless ``Config.fault_points`` names them. A fault first writes a line to stderr, so that a test can count it.
"""

import os
import signal
import sys
from collections.abc import Collection
from enum import Enum


class FaultPoint(Enum):
    """Where a process can be made to die."""

    BEFORE_DECISION = "before-decision"
    """The coordinator has counted a quorum; nothing of the decision is written or sent."""
    BEFORE_COMMIT_SENT = "before-commit-sent"
    """The coordinator's decision has taken effect, but it is not written, and no peer has received it."""
    AFTER_ACCEPT = "after-accept"
    """A voter has accepted durably; its vote is not sent."""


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
