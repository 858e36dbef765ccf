"""An HTTPS client that misbehaves once a body has moved ``FAULT_AT`` bytes in either direction."""

import select
import socket
import ssl
import struct
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass
from enum import Enum
from http.client import HTTPException, HTTPResponse

from tests.longruns.transfers.connections import UpdatingSocket, connect, flipping
from tests.support.cluster.tls_cluster import HOST

PIECE_BYTES = 64 * 1024
FAULT_AT = 2 * 1024**2
CRAWL_S = 40
"""Both durations exceed the default of ``body_timeout_s``. A crawl moves one piece a second."""
STALL_S = 50
DROPPED_S = 100
"""A stalled sender waits this long to be dropped. The node counts only from when it has worked off
the bytes before the stall, and it may take two periods of ``body_timeout_s``."""


class Behavior(Enum):
    STEADY = "is steady"
    CRAWLS = "crawls"
    STALLS = "stalls"
    CLOSES = "closes"
    RESETS = "resets"
    UPDATES_KEYS = "updates its keys"
    FLIPS_RECORD = "has a bit flipped on the wire"
    FLIPS_CONTENT = "flips a bit before it encrypts"

    @property
    def must_complete(self) -> bool:
        return self in (Behavior.STEADY, Behavior.CRAWLS, Behavior.UPDATES_KEYS)


class Failed(Exception):
    """The client could see that its transfer failed. A timeout does not count."""

    def __init__(self, reason: str, status: int = 0) -> None:
        super().__init__(reason)
        self.status = status


@dataclass(frozen=True)
class Route:
    """One account's way to one repository."""

    label: str
    port: int
    repository: str
    token: str
    context: ssl.SSLContext


class Client:
    """Makes one request."""

    def __init__(
        self, route: Route, behavior: Behavior = Behavior.STEADY, fault_at: int = FAULT_AT
    ) -> None:
        self.fired = threading.Event()
        """Set once the behavior has had its effect."""
        self._route = route
        self._behavior = behavior
        self._moved_bytes = 0
        self._crawled_s = 0
        self._fault_at = fault_at

    def request(
        self, method: str, path: str, headers: Mapping[str, object], body: Iterable[bytes] = ()
    ) -> Iterator[bytes]:
        """Yields the body of the response. Raises ``Failed``."""
        try:
            with ExitStack() as stack:
                self._tls = stack.enter_context(closing(self._connect(stack)))
                self._tls.sendall(self._head(method, path, headers))
                for piece in body:
                    self._tls.sendall(self._misbehave(piece, sending=True))
                yield from self._receive()
                if self._behavior is Behavior.UPDATES_KEYS:
                    self._confirm_key_update()
        except TimeoutError:
            raise
        except (OSError, HTTPException) as error:
            raise Failed(repr(error)) from error

    def _confirm_key_update(self) -> None:
        """A node need not read while it sends, so it may update its key only for the next
        response. The connection must still work then."""
        self._tls.sendall(self._head("GET", "info/refs?service=git-upload-pack", {}))
        list(self._receive())
        if self._tls.updates_received:
            self.fired.set()

    def _connect(self, stack: ExitStack) -> ssl.SSLSocket | UpdatingSocket:
        plain = stack.enter_context(connect(self._route.port))
        if self._behavior is Behavior.UPDATES_KEYS:
            return UpdatingSocket(plain)
        if self._behavior is Behavior.FLIPS_RECORD:
            plain = stack.enter_context(flipping(plain, self.fired))
        return self._route.context.wrap_socket(plain, server_hostname=HOST)

    def _head(self, method: str, path: str, headers: Mapping[str, object]) -> bytes:
        lines = [
            f"{method} /{self._route.repository}.git/{path} HTTP/1.1",
            f"Host: {HOST}:{self._route.port}",
            f"Authorization: Bearer {self._route.token}",
            *(f"{name}: {value}" for name, value in headers.items()),
        ]
        return "\r\n".join([*lines, "", ""]).encode()

    def _receive(self) -> Iterator[bytes]:
        with HTTPResponse(self._tls) as response:
            response.begin()
            if response.status != 200:
                raise Failed(f"{response.status} {response.read(300)!r}", response.status)
            self._moved_bytes = 0
            while piece := response.read(PIECE_BYTES):
                yield self._misbehave(piece)
            if response.length:
                raise Failed(f"the last {response.length} bytes are missing")

    def _misbehave(self, piece: bytes, *, sending: bool = False) -> bytes:
        self._moved_bytes += len(piece)
        if self._moved_bytes < self._fault_at or self.fired.is_set():
            return piece
        match self._behavior:
            case Behavior.STEADY:
                self.fired.set()
            case Behavior.CRAWLS:
                time.sleep(1)
                self._crawled_s += 1
                if self._crawled_s == CRAWL_S:
                    self.fired.set()
            case Behavior.STALLS if sending:
                self.fired.set()
                dropped = select.poll()
                dropped.register(self._tls, select.POLLRDHUP)
                dropped.poll(DROPPED_S * 1000)
            case Behavior.STALLS:
                self.fired.set()
                time.sleep(STALL_S)
            case Behavior.CLOSES:
                self.fired.set()
                self._tls.shutdown(socket.SHUT_WR)
                raise Failed("the client closed the connection")
            case Behavior.RESETS:
                self.fired.set()
                self._tls.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                raise Failed("the client reset the connection")
            case Behavior.UPDATES_KEYS if self._moved_bytes % FAULT_AT == 0:
                self._tls.update_keys()
            case Behavior.FLIPS_CONTENT:
                self.fired.set()
                return bytes([piece[0] ^ 1]) + piece[1:]
        return piece
