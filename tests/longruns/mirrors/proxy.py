"""The outbound proxy, through which the nodes and the clients reach Gitea.

Nodes use no proxy for a loopback address, so Gitea has a name. Its public port is the proxy's own,
where a connection that does not ask for a tunnel is refused.
"""

import select
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer

HOST = "gitea.localhost"
SILENCE_S = 120


class Proxy(ThreadingTCPServer):
    """Opens tunnels to one port on loopback, and to nothing else."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Tunnel)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.authority = f"{HOST}:{self.server_address[1]}"
        self.upstream_port = 0
        self.on_connect: Callable[[], None] = lambda: None
        """Is called while a client waits for its tunnel, and may block."""
        self.connections = 0
        self.bypasses = 0
        """The number of connections that have asked for no tunnel to Gitea."""
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _Tunnel(StreamRequestHandler):
    server: Proxy
    timeout = SILENCE_S

    def handle(self) -> None:
        proxy = self.server
        with suppress(OSError):
            if not (first := self.rfile.peek()):
                return
            proxy.connections += 1
            if not first.startswith(f"CONNECT {proxy.authority} ".encode()):
                proxy.bypasses += 1
                return
            while self.rfile.readline(4096).strip():
                continue
            proxy.on_connect()
            try:
                upstream = socket.create_connection(("127.0.0.1", proxy.upstream_port), SILENCE_S)
            except ConnectionError:
                self.wfile.write(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n")
                return
            with upstream:
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                relay(self.connection, upstream)


def relay(client: socket.socket, upstream: socket.socket) -> None:
    """Returns when either side has closed."""
    other = {client: upstream, upstream: client}
    for each in other:
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while readable := select.select(list(other), [], [], SILENCE_S)[0]:
        for each in readable:
            if not (piece := each.recv(65536)):
                return
            other[each].sendall(piece)
