"""Wraps a client's socket transport, to add a lingering close and deadlines for closing and
writing.

asyncio's transport has three behaviors that a public server cannot afford. If unread input is in
the kernel, ``close`` makes TCP send a reset, which destroys the response in flight (RFC 9112, 9.6
asks servers to linger). If there is unsent output, ``close`` waits for the client forever. A paused
write also waits forever. This wrapper limits the lingering, and requires a minimum speed while any
output is unsent. One periodic scan of all connections (``connection.Connections``) checks both, so
that requests need no timers of their own.

The wrapper also corks output. uvicorn writes a response's head and body separately, which costs two
system calls, two packets (Nagle's algorithm is off), and two wakeups of a waiting client. That was
measured at a quarter of a peer query's latency.
"""

import asyncio
from typing import Any

from api.server.limits import Limits
from node.common.net import tcp
from node.common.net.pace import FORWARDED_S, Pace


class ClientTransport(asyncio.Transport):
    """Wraps an asyncio transport, and passes through the calls that need no change."""

    def __init__(
        self, inner: asyncio.Transport, loop: asyncio.AbstractEventLoop, limits: Limits
    ) -> None:
        super().__init__()
        self._inner = inner
        self._loop = loop
        self._limits = limits
        self._dropped_bytes = 0
        self._close_by: float | None = None
        self._client_pace = Pace(limits.write_stall_s, limits.write_bytes_min)
        self._peer_pace = Pace(FORWARDED_S, limits.write_bytes_min)
        self._corked: bytes | None = None
        self.expects_input = False
        """Whether the client may still be sending, in which case ``close`` lingers."""

    def cork(self) -> None:
        """Buffers the next write (a response's headers), so that it is sent together with the
        following write."""
        self._corked = b""

    def uncork(self) -> None:
        """Sends any buffered response headers without waiting for another write."""
        head = self._corked
        self._corked = None
        if head:
            self._inner.write(head)

    def close(self) -> None:
        """Closes the connection gracefully.
        ``is_closing`` is true at once, but the client gets time to finish."""
        if self._close_by is not None:
            return
        self.uncork()
        self._close_by = self._loop.time() + self._limits.linger_s
        if not self.expects_input:
            self._inner.close()
            return
        if self._inner.is_closing():
            return
        try:
            if self._inner.can_write_eof():
                self._inner.write_eof()
        except OSError:  # the client has reset the connection, and the loop has not seen that yet
            self._inner.abort()
        else:
            self._inner.resume_reading()

    def abort(self) -> None:
        self._close_by = self._close_by or self._loop.time()
        self._corked = None
        self._inner.abort()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._corked is None:
            self._inner.write(data)
        elif not self._corked:
            self._corked = bytes(data)
        else:
            head = self._corked
            self._corked = None
            self._inner.write(b"".join((head, data)))

    def drop(self, size: int) -> None:
        """Counts the input that is discarded during a lingering close.
        Aborts the connection if there is too much."""
        self._dropped_bytes += size
        if self._dropped_bytes > self._limits.linger_bytes_max:
            self._inner.abort()

    def end_of_input(self) -> None:
        """Handles the end of the client's input, which ends any lingering."""
        self.expects_input = False
        if self._close_by is not None:
            self._inner.close()

    def restart_pace(self) -> None:
        """Records that the output does not wait for the client."""
        self._client_pace.restart()
        self._peer_pace.restart()

    def too_slow(self, now: float, *, passes_on: bool) -> str | None:
        """Returns the reason to ``reset`` a connection whose output waits, if there is one.
        A peer that ``passes_on`` the response judges its own client, and only has to be there."""
        unsent_bytes = self._inner.get_write_buffer_size()
        if not unsent_bytes:
            self.restart_pace()
            return None
        state = tcp.state_of(self._inner.get_extra_info("socket"))
        if passes_on and state and state.overdue and state.quiet_s >= self._limits.write_stall_s:
            return "the forwarding node stopped answering"
        pace = self._peer_pace if passes_on else self._client_pace
        return pace.reason if pace.is_missed(now, state, unsent_bytes) else None

    def reset(self) -> None:
        tcp.discard_unsent(self._inner.get_extra_info("socket"))
        self.abort()

    def has_lingered(self, now: float) -> bool:
        """Whether a closing connection has sent its output and had its time, so that the caller
        should ``abort``."""
        if self._close_by is None:
            return False
        if self._inner.get_write_buffer_size():
            self._close_by = now + self._limits.linger_s
        return now >= self._close_by

    # ------------------------------------------------------------ passed through

    def is_closing(self) -> bool:
        return self._close_by is not None or self._inner.is_closing()

    def pause_reading(self) -> None:
        self._inner.pause_reading()

    def resume_reading(self) -> None:
        self._inner.resume_reading()

    def get_write_buffer_size(self) -> int:
        return self._inner.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._inner.get_extra_info(name, default)
