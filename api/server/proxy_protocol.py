"""Reads the header of HAProxy's PROXY protocol, versions 1 and 2, with which a proxy names its
client before any other data.

Only ``trusted_proxies`` may send the header, and they need not. Neither HTTP, TLS nor SSH can begin
like it.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import structlog

from node.common.logs import Throttle
from node.common.text.hosts import parse_address

V1 = b"PROXY "
V2 = b"\r\n\r\n\0\r\nQUIT\n"
V1_BYTES_MAX = 107
V2_FIXED_BYTES = 16
BYTES_MAX = 4096
"""Version 2 allows 64 KiB of extensions. Load balancers send a few hundred bytes at most."""

_V2_LOCAL = 0x20
_V2_PROXY = 0x21
_V2_FAMILIES = {0x11: (socket.AF_INET, 4), 0x21: (socket.AF_INET6, 16)}
"""TCP over IPv4 and over IPv6, with the size of an address."""

log = structlog.get_logger(__name__)
_refusals = Throttle("proxy header refused")


class Header(NamedTuple):
    size: int
    """The header's length in bytes, or 0 if the connection has no header."""
    client: str | None = None
    """``None`` if the proxy names no client, as in a health check."""


class BadHeader(ValueError):
    """The connection begins like a header, but the header is invalid."""


def parse(data: bytes) -> Header | None:
    """Parses the first bytes of a connection. Returns ``None`` if more are needed.
    Raises ``BadHeader``."""
    if data.startswith(V1):
        return _version_1(data)
    if data.startswith(V2):
        return _version_2(data)
    return None if V1.startswith(data) or V2.startswith(data) else Header(0)


def _version_1(data: bytes) -> Header | None:
    line, ended, _ = data[:V1_BYTES_MAX].partition(b"\r\n")
    if not ended:
        if len(data) >= V1_BYTES_MAX:
            raise BadHeader(f"the line is longer than {V1_BYTES_MAX} bytes")
        return None
    match line.decode("latin-1").split(" "):
        case [_, "UNKNOWN", *_]:
            return Header(len(line) + 2)
        case [_, "TCP4" | "TCP6", source, _, _, _]:
            with suppress(ValueError):
                return Header(len(line) + 2, str(parse_address(source)))
    raise BadHeader("the line does not name a TCP client")


def _version_2(data: bytes) -> Header | None:
    if len(data) < V2_FIXED_BYTES:
        return None
    command = data[12]
    family = data[13]
    size = V2_FIXED_BYTES + int.from_bytes(data[14:16])
    if command not in (_V2_LOCAL, _V2_PROXY):
        raise BadHeader("the version or command is unknown")
    if size > BYTES_MAX:
        raise BadHeader(f"the header is longer than {BYTES_MAX} bytes")
    if len(data) < size:
        return None
    if command == _V2_LOCAL or family not in _V2_FAMILIES:
        return Header(size)
    kind, length = _V2_FAMILIES[family]
    if size < V2_FIXED_BYTES + 2 * length + 4:
        raise BadHeader("the header is too short for its addresses and ports")
    return Header(
        size,
        str(parse_address(socket.inet_ntop(kind, data[V2_FIXED_BYTES : V2_FIXED_BYTES + length]))),
    )


def log_refusal(proxy: str, reason: str) -> None:
    if _refusals.admits():
        log.warning("proxy header refused", address=proxy, reason=reason)


class HeaderLayer(asyncio.Protocol):
    """Takes the header off an HTTP connection, and then leaves the socket to ``inner``.

    ``inner`` gets the connection at once, so that its limits and deadlines also apply while the
    header is incomplete.
    """

    def __init__(
        self,
        inner: asyncio.Protocol,
        proxy: Callable[[], str | None],
        on_client: Callable[[str], None],
    ) -> None:
        """Once connected, ``proxy`` returns the socket's address if it is trusted."""
        self._inner = inner
        self._proxy = proxy
        self._on_client = on_client
        self._received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        self._inner.connection_made(transport)

    def data_received(self, data: bytes) -> None:
        proxy = self._proxy()
        if proxy is None:
            if data.startswith((V1, V2)):
                peer = self._transport.get_extra_info("peername")
                if peer:
                    address = str(parse_address(peer[0]))
                    log_refusal(address, "the address is not in trusted_proxies")
            self._hand_over(data)  # HTTP and TLS both refuse a header
            return
        self._received += data
        try:
            header = parse(self._received)
        except BadHeader as error:
            log_refusal(proxy, str(error))
            self._transport.close()
            return
        if header is None:
            return
        if header.client is not None:
            self._on_client(header.client)
        self._hand_over(self._received[header.size :])

    def _hand_over(self, rest: bytes) -> None:
        self._transport.set_protocol(self._inner)
        if rest:
            self._inner.data_received(rest)

    def eof_received(self) -> bool | None:
        return self._inner.eof_received()

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._inner.connection_lost(exc)


async def read_client(connected: socket.socket, silent_s: float) -> str | None:
    """Takes the header off a non-blocking socket, and leaves all later bytes unread. Returns the
    client that it names.

    A connection that sends nothing for ``silent_s`` has no header. The caller limits the total
    time.

    Raises:
        BadHeader.
        OSError: the connection was closed, as a health check does.
    """
    taken = b""
    while True:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if taken else silent_s):
                await _readable(connected)
        try:
            waiting = connected.recv(BYTES_MAX, socket.MSG_PEEK)
        except BlockingIOError:
            if not taken:
                return None
            continue
        if not waiting:
            raise ConnectionResetError
        header = parse(taken + waiting)
        if header is None:
            taken += connected.recv(len(waiting))
        elif header.size < len(taken):
            raise BadHeader("the signature is wrong")
        else:
            connected.recv(header.size - len(taken))
            return header.client


async def _readable(connected: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(connected, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(connected)
