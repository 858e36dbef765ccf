"""An HTTP server for CLI tests, which returns canned responses and records the requests."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple


class Asked(NamedTuple):
    method: str
    path: str
    headers: dict[str, str]
    body: bytes


Answer = tuple[int, Any, dict[str, str]]


@dataclass
class Server:
    """Stores the canned responses, keyed by "METHOD path", and records the received requests."""

    url: str = ""
    answers: dict[str, Answer] = field(default_factory=dict)
    asked: list[Asked] = field(default_factory=list)
    otherwise: Callable[[Asked], Answer] | None = None
    """Handles the requests that have no entry in ``answers``."""

    def answer(self, request: str, status: int, body: Any, **headers: str) -> None:
        self.answers[request] = (status, body, headers)

    def find(self, asked: Asked) -> Answer:
        found = self.answers.get(f"{asked.method} {asked.path}")
        if found is None:
            assert self.otherwise is not None, (
                f"nobody has said what to answer to {asked.method} {asked.path}"
            )
            return self.otherwise(asked)
        return found


@contextmanager
def answering(told: Server) -> Iterator[Server]:
    """Runs the server on a free loopback port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if self.headers.get("Transfer-Encoding") == "chunked":
                body = b"".join(iter(self._chunk, b""))
            asked = Asked(self.command, self.path, dict(self.headers), body)
            told.asked.append(asked)
            status, answer, headers = told.find(asked)
            self.send_response(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(answer if isinstance(answer, bytes) else json.dumps(answer).encode())

        do_POST = do_PUT = do_DELETE = do_PATCH = do_GET

        def _chunk(self) -> bytes:
            size = int(self.rfile.readline(), 16)
            return self.rfile.read(size + 2)[:size]

        def log_message(self, *_: object) -> None:
            """Suppresses the request log."""

        def handle(self) -> None:
            """Ignores a client that has left.
            The traceback would appear in the output of a later test."""
            with suppress(ConnectionError):
                super().handle()

    made = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    told.url = f"http://127.0.0.1:{made.server_port}"
    thread = threading.Thread(target=made.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield told
    finally:
        made.shutdown()
        thread.join()
        made.server_close()
