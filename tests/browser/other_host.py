"""A host for the scene's push mirrors. It advertises fixed refs, and refuses every push."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

from api.git.pkt import FLUSH_PKT, pkt
from node.protocol.model.ids import ZERO_OID

MAIN = "refs/heads/main"


@dataclass
class OtherHost:
    url: str = ""
    mains: dict[str, str] = field(default_factory=dict)
    """Maps the path of each repository to the value of its only branch.
    The token is refused for any other path."""
    reason: str = ""
    """What the host says about a push."""


@contextmanager
def other_host() -> Iterator[OtherHost]:
    host = OtherHost()
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(_Handler, host)) as server:
        host.url = f"http://127.0.0.1:{server.server_port}"
        thread = Thread(target=server.serve_forever)
        thread.start()
        try:
            yield host
        finally:
            server.shutdown()
            thread.join()


class _Handler(BaseHTTPRequestHandler):
    def __init__(self, host: OtherHost, *arguments: Any) -> None:
        self._host = host
        super().__init__(*arguments)

    def do_GET(self) -> None:
        main = self._host.mains.get(self.path.partition("/info/refs")[0])
        if main is None:
            self.send_error(HTTPStatus.FORBIDDEN)
            return
        ref = "capabilities^{}" if main == ZERO_OID else MAIN
        header = pkt(b"# service=git-receive-pack\n") + FLUSH_PKT
        self._answer("advertisement", header + pkt(f"{main} {ref}\0report-status\n".encode()))

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        refusal = f"ng {MAIN} {self._host.reason}\n".encode()
        self._answer("result", pkt(b"unpack ok\n") + pkt(refusal))

    def log_message(self, *_: object) -> None:
        """Does nothing, to keep the tests' output short."""

    def _answer(self, kind: str, packets: bytes) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", f"application/x-git-receive-pack-{kind}")
        self.end_headers()
        self.wfile.write(packets + FLUSH_PKT)
