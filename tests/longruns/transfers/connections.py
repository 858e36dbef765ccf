"""Two TLS connections that Python's ``ssl`` cannot make alone: one updates its keys, and one has a
bit flipped on the wire."""

import ctypes
import ctypes.util
import io
import select
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from ctypes import c_int, c_size_t, c_void_p
from typing import Any

from tests.support.cluster.tls_cluster import HOST

TIMEOUT_S = 120
FLIPPED_AT = 5_000_000

_HANDSHAKE = 22
_KEY_UPDATE = b"\x18"
_UPDATE_REQUESTED = 1
_Observer = ctypes.CFUNCTYPE(None, c_int, c_int, c_int, c_void_p, c_size_t, c_void_p, c_void_p)


class UpdatingSocket:
    """A connection of the system's OpenSSL, with the methods that ``http.client`` needs.
    It does not verify the certificate."""

    def __init__(self, plain: socket.socket) -> None:
        self.updates_received = 0
        plain.setblocking(True)
        for option in (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO):
            plain.setsockopt(socket.SOL_SOCKET, option, struct.pack("ll", TIMEOUT_S, 0))

        library = ctypes.CDLL(ctypes.util.find_library("ssl"))
        for function in (library.TLS_client_method, library.SSL_CTX_new, library.SSL_new):
            function.restype = c_void_p
        context = c_void_p(library.SSL_CTX_new(c_void_p(library.TLS_client_method())))
        self._library = library
        self._tls = c_void_p(library.SSL_new(context))
        self._observer = _Observer(self._observe)
        library.SSL_CTX_free(context)
        library.SSL_set_msg_callback(self._tls, self._observer)
        self._call("SSL_set_fd", plain.fileno())
        self._call("SSL_connect")

    def update_keys(self) -> None:
        """Changes this side's key, and asks the node to change its own (RFC 8446, 4.6.3)."""
        self._call("SSL_key_update", _UPDATE_REQUESTED)
        self._call("SSL_do_handshake")

    def sendall(self, data: bytes) -> None:
        self._call("SSL_write", data, len(data))

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(_Reader(self))

    def recv_into(self, buffer: Any) -> int:
        target = (ctypes.c_char * len(buffer)).from_buffer(buffer)
        return self._call("SSL_read", target, len(buffer))

    def close(self) -> None:
        self._library.SSL_free(self._tls)

    def _call(self, name: str, *arguments: object) -> int:
        result: int = getattr(self._library, name)(self._tls, *arguments)
        if result <= 0:
            raise ConnectionError(f"{name} failed")
        return result

    def _observe(self, is_sent: int, version: int, kind: int, message: int, *_: object) -> None:
        if not is_sent and kind == _HANDSHAKE and ctypes.string_at(message, 1) == _KEY_UPDATE:
            self.updates_received += 1


class _Reader(io.RawIOBase):
    """A response closes its reader, but the connection stays open."""

    def __init__(self, connection: UpdatingSocket) -> None:
        self.readinto = connection.recv_into

    def readable(self) -> bool:
        return True


@contextmanager
def flipping(plain: socket.socket, flipped: threading.Event) -> Iterator[socket.socket]:
    """Yields a socket that leads to ``plain``. One bit is flipped in whichever direction carries
    more than ``FLIPPED_AT`` bytes."""
    outer, inner = socket.socketpair()
    outer.settimeout(TIMEOUT_S)

    def relay() -> None:
        left = {inner: FLIPPED_AT, plain: FLIPPED_AT}
        with inner, suppress(OSError):
            while True:
                source = select.select([plain, inner], [], [])[0][0]
                data = bytearray(source.recv(65536))
                if not data:
                    return
                if 0 <= left[source] < len(data):
                    data[left[source]] ^= 1
                    flipped.set()
                left[source] -= len(data)
                (plain if source is inner else inner).sendall(data)

    thread = threading.Thread(target=relay)
    thread.start()
    try:
        with outer:
            yield outer
    finally:
        thread.join()


def connect(port: int) -> socket.socket:
    """The receive buffer is fixed, so that the node soon notices a client that does not read."""
    plain = socket.socket()
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 * 1024)
    plain.settimeout(TIMEOUT_S)
    plain.connect((HOST, port))
    return plain
