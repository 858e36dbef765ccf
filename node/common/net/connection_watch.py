"""Tells a lost connection from a slow peer, by asking the kernel while a request is under way.

A firewall that forgets a connection drops its packets silently. A peer that is busy, frozen or not
reading still acknowledges them. So the watch closes a connection only if TCP gets no answer:

    nothing has arrived since the request began     after ``first_s``, as little is lost
    the request or its answer was under way         after ``later_s``, as TCP may yet resume

``TCP_USER_TIMEOUT`` would also close a connection whose receiver merely pauses reading. A request
that ends before the first check costs no system call.
"""

import asyncio
from collections.abc import Callable
from socket import socket

from node.common.net import tcp

FIRST_S = 0.75
"""Half of the default ``suspect_after_s``, which leaves a ping time for a new connection."""
LATER_S = 5.0
"""After an outage of 2 s, TCP's next retransmission comes within about this time of its start."""
CHECK_S = 0.25
PRECISION_S = 0.02
"""How far the kernel's times and the event loop's may differ."""
PROGRESS_BYTES = 4096
"""Fewer bytes are not progress, so that a trickle cannot prolong a request."""


class ConnectionWatch:
    """Watches the connection of one request. ``Dialer`` starts and stops it."""

    def __init__(
        self,
        first_s: float = FIRST_S,
        later_s: float = LATER_S,
        on_progress: Callable[[], None] = lambda: None,
    ) -> None:
        self.first_s = first_s
        self.later_s = later_s
        self.lost = False
        """Whether the watch has closed the connection."""
        self._on_progress = on_progress
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def start(self, transport: asyncio.Transport, on_lost: Callable[[], None]) -> None:
        self.lost = False
        self._socket: socket = transport.get_extra_info("socket")
        self._on_lost = on_lost
        self._began_at = self._loop.time()
        self._moved_bytes: int | None = None
        self._check_later(transport)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._moved_bytes is not None:
            tcp.set_probing(self._socket, on=False)

    def _check_later(self, transport: asyncio.Transport) -> None:
        """Only the timer holds the transport, because the watch may outlive its request."""
        self._timer = self._loop.call_later(min(CHECK_S, self.first_s / 3), self._check, transport)

    def _check(self, transport: asyncio.Transport) -> None:
        state = tcp.state_of(self._socket)
        if state is None:
            return
        if self._moved_bytes is None:
            self._moved_bytes = state.moved_bytes
            # A request that only waits for its answer sends nothing that could go unanswered.
            tcp.set_probing(self._socket, on=True)
        elif state.moved_bytes >= self._moved_bytes + PROGRESS_BYTES:
            self._moved_bytes = state.moved_bytes
            self._on_progress()

        if self._is_lost(state):
            self.lost = True
            self._on_lost()
            tcp.discard_unsent(self._socket)
            transport.abort()
        else:
            self._check_later(transport)

    def _is_lost(self, state: tcp.TcpState) -> bool:
        age_s = self._loop.time() - self._began_at
        never_heard = state.unacknowledged and state.quiet_s > age_s - PRECISION_S
        limit_s = self.first_s if never_heard else self.later_s
        return state.overdue and min(state.quiet_s, age_s) >= limit_s - PRECISION_S
