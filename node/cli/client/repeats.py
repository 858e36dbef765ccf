"""Paces and bounds the repeats of a command's step.
The caller decides whether the step is safe to repeat."""

import time
from collections.abc import Callable

from node.cli.client.progress import request_reporter
from node.common.text.printable import printable

PAUSES_S = (0.5, 1.0, 2.0)
"""The pause before each repeat.
They are few and short, because a node has already waited for slow voters."""
ASKED_PAUSE_S_MAX = 5.0
"""A node that asks for a longer pause expects no quick recovery, so the step is not repeated."""


class Repeats:
    """The repeats that one step has left.
    ``has_hope`` is asked before each, so that a hopeless step fails at once."""

    def __init__(self, has_hope: Callable[[], bool] = lambda: True) -> None:
        self._has_hope = has_hope
        self._pauses_s = list(PAUSES_S)

    def again(self, reason: str, asked_s: float = 0.0) -> bool:
        """Returns whether to repeat the step.
        If so, it has reported the reason, and paused for at least ``asked_s``."""
        if not self._pauses_s or asked_s > ASKED_PAUSE_S_MAX or not self._has_hope():
            return False
        pause_s = max(self._pauses_s.pop(0), asked_s)
        request_reporter().progress(f"trying again in {pause_s:g} s: {printable(reason)}")
        time.sleep(pause_s)
        return True
