"""Receivers for Alertmanager in tests: a webhook and a mail server, each on a free port."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from socketserver import BaseRequestHandler, StreamRequestHandler, ThreadingTCPServer
from typing import Any


@contextmanager
def webhook() -> Iterator[tuple[str, list[dict[str, Any]]]]:
    """Yields the webhook's URL, and a list that collects the received alerts."""
    heard: list[dict[str, Any]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            alerts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]
            heard.extend([{**alert, "heard_at": time.time()} for alert in alerts])
            self.send_response_only(204)
            self.end_headers()

    with _serving(Handler) as address:
        yield f"http://{address}/alerts", heard


@contextmanager
def mail_server() -> Iterator[tuple[str, list[str]]]:
    """Yields the server's address, and a list that collects the received lines."""
    heard: list[str] = []
    answers = {
        "EHLO": "250-hello\r\n250 AUTH PLAIN",
        "AUTH": "235 ok",
        "DATA": "354 go on",
        "QUIT": "221 bye",
    }

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            self.wfile.write(b"220 hello\r\n")
            in_text = False
            for raw in self.rfile:
                line = raw.decode().rstrip("\r\n")
                heard.append(line)
                if not in_text or line == ".":
                    self.wfile.write(f"{answers.get(line[:4], '250 ok')}\r\n".encode())
                    in_text = line == "DATA"

    with _serving(Handler) as address:
        yield address, heard


@contextmanager
def _serving(handler: type[BaseRequestHandler]) -> Iterator[str]:
    with ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
            thread.join()
