"""An HTTP response that outlasts the socket's timeout while the node is alive, because the node may
be waiting for slow voters. A frozen node is still given up after one timeout."""

import time
from collections.abc import Callable
from http.client import HTTPResponse
from io import BufferedReader, RawIOBase
from socket import socket
from typing import Any

WAIT_S_MAX = 240.0
"""A request such as a rename takes up to four steps, and a node waits ``Timing.limit_s`` for
each."""


class PatientResponse(HTTPResponse):
    """Asks ``is_alive`` whenever a read times out."""

    def __init__(
        self, is_alive: Callable[[], bool], sock: socket, *arguments: Any, **options: Any
    ) -> None:
        super().__init__(sock, *arguments, **options)
        self.fp = BufferedReader(_Reader(sock, self.fp, is_alive))


class _Reader(RawIOBase):
    """Reads from the socket itself, because a socket's file is unusable after a timeout.
    The file keeps the socket open."""

    def __init__(self, sock: socket, file: BufferedReader, is_alive: Callable[[], bool]) -> None:
        self._sock = sock
        self._file = file
        self._is_alive = is_alive

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        give_up_at = time.monotonic() + WAIT_S_MAX
        while True:
            try:
                return self._sock.recv_into(buffer)
            except TimeoutError:
                if time.monotonic() >= give_up_at or not self._is_alive():
                    raise

    def close(self) -> None:
        super().close()
        self._file.close()
