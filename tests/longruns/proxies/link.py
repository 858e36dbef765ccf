"""One client's network, which can lose the answer to a push, so that git sends the push again."""

import select
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread


class Link(ThreadingTCPServer):
    """Carries plain HTTP to the port ``to``.
    If ``armed``, it closes the connection instead of passing on the next report."""

    daemon_threads = True

    def __init__(self, to: int) -> None:
        super().__init__(("127.0.0.1", 0), _Carrier)
        self.to = to
        self.port = self.server_address[1]
        self.armed = False
        self.cuts = 0


class _Carrier(BaseRequestHandler):
    server: Link

    def handle(self) -> None:
        link = self.server
        client = self.request
        with suppress(OSError), socket.create_connection(("127.0.0.1", link.to)) as proxy:
            while True:
                side = select.select([client, proxy], [], [])[0][0]
                data = side.recv(65536)
                if not data:
                    break
                if side is proxy and link.armed and b"x-git-receive-pack-result" in data:
                    link.armed = False
                    link.cuts = link.cuts + 1
                    return
                (proxy if side is client else client).sendall(data)


@contextmanager
def link_to(port: int) -> Iterator[Link]:
    with Link(port) as link:
        Thread(target=link.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield link
        finally:
            link.shutdown()
