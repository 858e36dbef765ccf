"""Lets a node leave its load balancers before it stops serving.

A load balancer needs several failed probes to drop a node. So a node that is about to stop or to be
removed first fails ``/readyz``, and goes on serving for a while. A node that nothing probes
regularly has no load balancer, and does not wait.
"""

import math
from collections import deque

from node.common.ports.system import Clock

PROBED_S = 30.0
"""A node has a load balancer if it has passed two probes within this time."""
STOP_NOTICE_S = 7.0
"""By default, HAProxy and the Helm chart drop a node after three failed probes that are 2 s
apart."""
REMOVAL_NOTICE_S = 15.0
"""This is longer, because a removed node cannot finish the requests that it has accepted."""
REMOVAL_S = 90.0
"""A node whose removal has not happened by then returns to its load balancers."""


class Balancers:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._passed_at = deque([-math.inf] * 2, maxlen=2)
        self._left_at = self._returns_at = -math.inf
        self._was_probed = False

    def on_probe_passed(self) -> None:
        self._passed_at.append(self._clock.now())

    @property
    def leaving(self) -> bool:
        return self._clock.now() < self._returns_at

    @property
    def has_left(self) -> bool:
        """Whether no probe has passed since ``leave``."""
        return self._left_at > -math.inf and self._left_at >= self._passed_at[-1]

    def leave(self, for_s: float = math.inf) -> None:
        now = self._clock.now()
        if not self.leaving:
            self._left_at = now
            self._was_probed = now - self._passed_at[0] <= PROBED_S
        self._returns_at = max(self._returns_at, now + for_s)

    def remaining_s(self, notice_s: float) -> float:
        """Returns how much longer the load balancers may send clients, after ``leave``."""
        return max(0.0, self._left_at + notice_s - self._clock.now()) if self._was_probed else 0.0
