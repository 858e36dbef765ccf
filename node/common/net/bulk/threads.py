"""The transfer threads of this process.

Each thread runs an event loop of its own. So it serves its transfers in turn, and a transfer that
waits for the other side occupies no thread. A thread starts when it is needed, and ends with its
last transfer. No other work runs in these threads, so none queues behind a transfer.
"""

import asyncio
import os
import threading
from collections.abc import Callable
from contextlib import suppress

TURN_BYTES = 1024**2
"""How much a transfer moves before the next one in its thread has a turn."""

INPUT_BYTES = 8 * 1024**2
"""The transfers that gather input divide this much memory, within the following two limits."""
SHARE_BYTES_MIN = 128 * 1024
SHARE_BYTES_MAX = 2 * 1024**2

_threads_max = 1
_lock = threading.Lock()
_leases: dict[asyncio.AbstractEventLoop, set[Lease]] = {}
_gathering: set[Lease] = set()


def allow_threads(count: int) -> None:
    """Sets the number of transfer threads that this process may have."""
    global _threads_max
    _threads_max = count


class Lease:
    """One transfer's use of a thread and of a descriptor.

    The descriptor is a duplicate. The node's loop can therefore close the original at any moment,
    and the thread never uses a number that has passed to another file.
    """

    def __init__(self, descriptor: int) -> None:
        """Chooses the thread with the fewest transfers. Raises ``OSError``."""
        self._home = asyncio.get_running_loop()
        self.closed = False
        self.descriptor = os.dup(descriptor)
        with _lock:
            if len(_leases) < _threads_max:
                with suppress(OSError, RuntimeError):  # a running thread can take the transfer
                    _leases[_start_thread()] = set()
            if not _leases:
                os.close(self.descriptor)
                raise OSError("cannot start a transfer thread")
            self.loop = min(_leases, key=lambda loop: len(_leases[loop]))
            _leases[self.loop].add(self)

    # ------------------------------------------------------------ on the node's loop

    def in_thread(self, function: Callable[..., object], *args: object) -> None:
        """Schedules a call in the transfer thread. Calls run in order."""
        assert not self.closed
        self.loop.call_soon_threadsafe(function, *args)

    def close(self) -> None:
        """Closes the descriptor after the calls that are scheduled. Idempotent."""
        if not self.closed:
            self.in_thread(self._close)
            self.closed = True

    # ------------------------------------------------------------ in the transfer thread

    def on_loop(self, function: Callable[..., object], *args: object) -> None:
        """Schedules a call on the node's loop. Calls run in order, and none follows ``close``."""

        def call() -> None:
            if not self.closed:
                function(*args)

        with suppress(RuntimeError):  # the node's loop has ended
            self._home.call_soon_threadsafe(call)

    def share_bytes(self) -> int:
        """Counts this transfer among those that gather input, and returns how much it may hold."""
        _gathering.add(self)
        return min(max(INPUT_BYTES // len(_gathering), SHARE_BYTES_MIN), SHARE_BYTES_MAX)

    def _close(self) -> None:
        self.loop.remove_reader(self.descriptor)
        self.loop.remove_writer(self.descriptor)
        os.close(self.descriptor)
        _gathering.discard(self)
        with _lock:
            _leases[self.loop].remove(self)
            if not _leases[self.loop]:
                del _leases[self.loop]
                self.loop.stop()


def _start_thread() -> asyncio.AbstractEventLoop:
    loop = asyncio.SelectorEventLoop()

    def run() -> None:
        try:
            loop.run_forever()
        finally:
            loop.close()

    try:
        threading.Thread(target=run, name="transfer", daemon=True).start()
    except RuntimeError:
        loop.close()
        raise
    return loop
