"""A TLS layer between a client's socket and its ``Connection``. It is the socket's protocol and the
connection's transport.

asyncio's own TLS is not used. It reports a connection only after the handshake, so a client that
stalls the handshake would evade the connection limit and all deadlines. It also hides the amount of
unsent output, which is needed to tell a slow reader from a stalled one. With this layer, the
socket's transport does flow control, and the periodic timeout scan covers handshakes.
"""

import asyncio
import ssl
from typing import Any

import structlog

from api.problems import raw_answer
from node.common.crypto.peer_tls import ALPN, PeerTls
from node.common.net.bulk.tls import TlsState, TlsTransport

HANDSHAKE_RECORD = 22

log = structlog.get_logger(__name__)


class TlsLayer(TlsTransport):
    """The server's side of one TLS connection."""

    def __init__(
        self, context: ssl.SSLContext, connection: asyncio.Protocol, peers: PeerTls | None = None
    ) -> None:
        super().__init__(TlsState(context, server_side=True), connection)
        self._peers = peers
        """The TLS contexts to use if the client is a peer.
        Set to ``None`` once the ClientHello is complete."""
        self._hello = bytearray()
        self._mutual = False

    def data_received(self, data: bytes) -> None:
        if self._peers is None:
            super().data_received(data)
        elif self._choose_context(self._peers, data):
            super().data_received(bytes(self._hello))
            self._hello.clear()

    def _choose_context(self, peers: PeerTls, data: bytes) -> bool:
        """Requires a node certificate if the first TLS record offers the peer protocol. Returns
        False for a partial record.

        The choice is made now because ``ssl`` cannot change it mid-handshake. A client gains
        nothing by posing as a peer.
        """
        self._hello += data
        record_bytes = 5 + int.from_bytes(self._hello[3:5])
        if self._hello[0] == HANDSHAKE_RECORD and len(self._hello) < record_bytes:
            return False
        if ALPN.encode() in self._hello:
            self._state = TlsState(peers.server(), server_side=True)
            self._mutual = True
        self._peers = None
        return True

    def _give_up(self, error: ssl.SSLError) -> None:
        log.debug("no tls", reason=error.reason)
        if error.reason == "HTTP_REQUEST":
            self._inner.write(
                raw_answer("bad-framing", "This port speaks TLS: use https:// instead of http://.")
            )
            self._inner.close()
        else:
            super()._give_up(error)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._mutual if name == "mutual_tls" else super().get_extra_info(name, default)
