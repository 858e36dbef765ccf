"""Looks host names up on threads that do nothing else.

``getaddrinfo`` cannot be interrupted, and takes many seconds if a resolver is dead. On the default
executor it would keep the disks waiting for a thread, and delay the exit of the process.
"""

import socket
import threading
from collections import OrderedDict
from concurrent.futures import Future

Addresses = tuple[str, ...]

THREADS_MAX = 16
WAITING_MAX = 1024


class Lookups:
    """Runs one lookup at a time for each name. Any thread may use it."""

    def __init__(self, flags: int = socket.AI_ADDRCONFIG) -> None:
        self._flags = flags
        self._lock = threading.Lock()
        self._unfinished: dict[str, Future[Addresses]] = {}
        self._waiting: OrderedDict[str, None] = OrderedDict()
        self._threads = 0

    def start(self, host: str) -> Future[Addresses]:
        """Starts a lookup, or joins the unfinished one.
        The future fails with ``OSError``, and cannot be cancelled."""
        with self._lock:
            future = self._unfinished.get(host)
            if future is None:
                future = Future()
                future.set_running_or_notify_cancel()
                if len(self._waiting) >= WAITING_MAX:
                    future.set_exception(OSError(f"{WAITING_MAX} other lookups are waiting"))
                    return future
                self._unfinished[host] = future
                self._waiting[host] = None
                if self._threads < THREADS_MAX:
                    threading.Thread(target=self._work, name="lookup", daemon=True).start()
                    self._threads += 1
            return future

    def hurry(self, host: str) -> None:
        """Gives the next free thread to this name's lookup, if it is waiting for one."""
        with self._lock:
            if host in self._waiting:
                self._waiting.move_to_end(host, last=False)

    def _work(self) -> None:
        while (host := self._next()) is not None:
            try:
                addresses = self._look_up(host)
            except (OSError, ValueError) as error:  # an invalid name raises ``UnicodeError``
                failure = error if isinstance(error, OSError) else OSError(str(error))
                self._finish(host).set_exception(failure)
            else:
                self._finish(host).set_result(addresses)

    def _next(self) -> str | None:
        with self._lock:
            if self._waiting:
                return self._waiting.popitem(last=False)[0]
            self._threads -= 1
            return None

    def _finish(self, host: str) -> Future[Addresses]:
        with self._lock:
            return self._unfinished.pop(host)

    def _look_up(self, host: str) -> Addresses:
        found = []
        for *_, address in socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM, flags=self._flags):
            scope = address[3] if len(address) == 4 else 0
            found.append(f"{address[0]}%{scope}" if scope else str(address[0]))
        return tuple(dict.fromkeys(found))
