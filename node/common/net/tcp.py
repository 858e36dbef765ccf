"""What the kernel knows about a TCP connection. Only Linux tells."""

import socket
import struct
import sys
from contextlib import suppress
from dataclasses import dataclass

_TCP_INFO = struct.Struct("=2xBB20xI24xII60xQQ")
"""The fields of ``struct tcp_info`` that ``TcpState`` needs, as in linux/tcp.h."""
PROBE_S = 1
PROBES_MAX = 127
"""The kernel's maximum. The caller of ``set_probing`` gives up earlier."""


@dataclass(frozen=True, slots=True)
class TcpState:
    unacknowledged: bool
    """Whether data has been sent that the other side has not acknowledged."""
    overdue: bool
    """Whether a retransmission or two probes are unanswered. Linux may ignore a single probe."""
    quiet_s: float
    """The time since the last packet arrived."""
    moved_bytes: int
    """The bytes that have been delivered, in both directions together."""
    delivered_bytes: int
    """The bytes that the other side has acknowledged."""


def state_of(connection: socket.socket) -> TcpState | None:
    """Returns ``None`` if the connection is closed, or the system does not tell."""
    if sys.platform != "linux":
        return None
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        retransmits, probes, unacked, data_ms, ack_ms, sent, received = _TCP_INFO.unpack(info)
    except OSError, struct.error:
        return None
    return TcpState(
        unacknowledged=unacked > 0,
        overdue=retransmits > 0 or probes > 1,
        quiet_s=min(data_ms, ack_ms) / 1000,
        moved_bytes=sent + received,
        delivered_bytes=sent,
    )


def set_probing(connection: socket.socket, *, on: bool) -> None:
    """Makes the kernel send a keepalive probe in each second without traffic, or stops that."""
    if sys.platform != "linux":
        return
    with suppress(OSError):
        if on:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, PROBE_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PROBE_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, PROBES_MAX)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, on)


def discard_unsent(connection: socket.socket) -> None:
    """Makes a close reset the connection. Otherwise the kernel would go on sending its buffer."""
    with suppress(OSError):
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
