"""A script that stands in for a node process. It reads ``node.toml``, serves a few paths, and exits
on SIGTERM.

Marker files next to ``node.toml`` change its behaviour: ``not-ready`` refuses writes, ``die`` exits
at startup, ``stubborn`` ignores SIGTERM, ``revoked`` lists tokens to reject, ``alone`` makes the
access rights unreadable, and ``wiped`` hides all accounts. The script logs each write request and
the caller's credential to the file ``wishes``.
"""

import json
import os
import signal
import sys
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any


def main(config: Path) -> None:
    settings = tomllib.loads(config.read_text())
    told = config.parent
    if (told / "die").exists():
        sys.exit("gitquorum: the journal is damaged")
    if (told / "stubborn").exists():
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    else:
        signal.signal(signal.SIGTERM, lambda *_: os._exit(0))

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path.startswith("/readyz") and (told / "not-ready").exists():
                self.answer(
                    503, {"title": "Node not ready", "detail": "node-2 and node-3 are suspected"}
                )
            elif self.path == "/readyz" and (told / "alone").exists():
                self.answer(503, {"type": "/problems/access-unknown"})
            elif self.path.startswith("/repos?"):
                self.answer(
                    200,
                    {
                        "repositories": [
                            {"repo_id": "alice/project", "version": 4, "head": "refs/heads/main"}
                        ],
                        "next": None,
                    },
                )
            elif self.path == "/-/incomplete":
                self.answer(200, {"repositories": [], "next": None})
            elif self.path.startswith(("/-/outposts", "/-/renames", "/-/departures")):
                self.answer(200, {"outposts": [], "renames": [], "removed": [], "next": None})
            elif "/missing-files" in self.path:
                self.answer(200, {"complete": True, "count": 0, "accepted": 0})
            elif self.path.endswith("/replicas"):
                replicas = [
                    {
                        "node_id": "node-1",
                        "version": 4,
                        "state": "current",
                        "digest": "9c",
                        "applied": 4,
                    }
                ]
                self.answer(200, {"replicas": replicas})
            elif (
                self.path == "/whoami"
                and (told / "revoked").exists()
                and self.secret() in (told / "revoked").read_text()
            ):
                self.answer(401, {"detail": "This token is unknown."})
            elif self.path.startswith("/access?") and (told / "wiped").exists():
                self.answer(200, {"records": {}})
            elif self.path.startswith("/access?limit=1000&"):
                self.answer(200, {"records": {}, "next": None})
            elif self.path == "/whoami":
                self.answer(200, {"access": settings["access"], "account": ""})
            else:
                self.answer(200, {"node_id": settings["node_id"], "status": "ok"})

        def do_POST(self) -> None:
            wish = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            with (told / "wishes").open("a") as wishes:
                wishes.write(json.dumps([self.path, wish, self.headers["Authorization"]]) + "\n")
            self.answer(
                200, {"changed": True, "token": f"gqt_{os.urandom(4).hex()}", "ends": "2027-12-17"}
            )

        do_PATCH = do_POST

        def secret(self) -> str:
            return self.headers["Authorization"].removeprefix("Bearer ")

        def answer(self, status: int, body: dict[str, Any]) -> None:
            payload = json.dumps(body).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(payload)))
            self.end_headers()
            self.wfile.write(payload)

        def log_message(self, *_: object) -> None:
            """Suppresses the request log."""

    ThreadingHTTPServer(("127.0.0.1", settings["port"]), Handler).serve_forever()


if __name__ == "__main__":
    main(Path(sys.argv[sys.argv.index("--config") + 1]))
