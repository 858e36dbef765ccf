"""Moves the long input or output of a child process through a ``Pump``."""

import asyncio
import fcntl

from node.common.net.bulk.pump import Output, Pump

PIPE_BYTES = 512 * 1024
GATHER_S = 0.05
"""How long a process's output waits for more. The end of the output does not wait."""
REST_S = 0.001
"""How long output may collect in its pipe. git writes a pack in pieces of 8 KiB, and to forward
each on its own took more CPU time than git needs to make the pack."""


class BulkPipe:
    """One direction of a pipe or a local socket. Its methods raise ``OSError``.
    After an error or a cancellation, only ``close`` may be called."""

    def __init__(self, descriptor: int) -> None:
        rest_s = REST_S if _widen(descriptor) else 0.0
        self._pump = Pump(descriptor, self, gather_s=GATHER_S, rest_s=rest_s)
        self._events: asyncio.Queue[bytes] = asyncio.Queue()
        self._error: Exception | None = None

    async def read(self) -> bytes:
        """Returns the next piece, or empty bytes at the end."""
        self._pump.read()
        return await self._next_event()

    async def write(self, data: Output) -> None:
        """Returns when all of ``data`` is in the pipe."""
        self._pump.write([data])
        await self._next_event()

    @property
    def unsent_bytes(self) -> int:
        return self._pump.unsent_bytes

    @property
    def waits_for_disk(self) -> bool:
        return self._pump.waits_for_disk

    def close(self) -> None:
        self._pump.close()
        self.on_stopped(b"", BrokenPipeError())

    async def _next_event(self) -> bytes:
        data = b"" if self._error else await self._events.get()
        if self._error:
            raise self._error
        return data

    def on_input(self, data: bytes) -> None:
        self._events.put_nowait(data)

    def on_written(self) -> None:
        self._events.put_nowait(b"")

    def on_stopped(self, unread: bytes, error: Exception | None) -> None:
        self._error = error
        self._events.put_nowait(b"")


def _widen(descriptor: int) -> bool:
    """Fails for a socket, and if this user's pipes are too large in total."""
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    except OSError:
        return False
    return True
