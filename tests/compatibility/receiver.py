"""Receives webhooks from the fixtures, and is the issuer of their logins.

The signed history of the fixtures fixes the port, so only one test can use it at a time.
"""

import json
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

from tests.support.fakes.issuer import FakeIssuer
from tests.support.waiting import wait

ADDRESS = ("127.0.0.1", 11931)
ORIGIN = "http://{}:{}".format(*ADDRESS)
ISSUER = "corp"
SETTINGS = {
    "GITQUORUM_HOOK_TARGETS": json.dumps([ORIGIN]),
    "GITQUORUM_ISSUERS": json.dumps(
        [{"name": ISSUER, "url": ORIGIN, "audience": "gitquorum", "client_id": "web"}]
    ),
}
"""The settings that allow webhook deliveries and logins.
Use these settings only for nodes that run within ``receiving``."""

_ISSUER = FakeIssuer()
_ENDPOINTS = {
    "jwks_uri": f"{ORIGIN}/keys",
    "authorization_endpoint": f"{ORIGIN}/ask",
    "token_endpoint": f"{ORIGIN}/token",
}
_DOCUMENTS = {
    "/.well-known/openid-configuration": {"issuer": ORIGIN, **_ENDPOINTS},
    "/keys": {"keys": _ISSUER.keys},
}


@contextmanager
def receiving():
    """Yields a list that collects (hook, headers, body) for each delivery.
    The hook is the URL's path."""
    deliveries = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            headers = {name.lower(): value for name, value in self.headers.items()}
            deliveries.append(
                (self.path.lstrip("/"), headers, self.rfile.read(int(headers["content-length"])))
            )
            self.send_response(204)
            self.end_headers()

        def do_GET(self):
            self.send_response(200 if self.path in _DOCUMENTS else 404)
            self.end_headers()
            self.wfile.write(json.dumps(_DOCUMENTS.get(self.path)).encode())

        def log_message(self, *_):
            pass

    def bind():
        with suppress(OSError):
            return ThreadingHTTPServer(ADDRESS, Handler)

    with wait(bind, 300, f"the port of {ORIGIN} is free", 0.5) as server:
        # Must be a daemon: while a non-daemon thread runs, ``run_gitquorum`` starts a new process
        # for each command.
        thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        try:
            yield deliveries
        finally:
            server.shutdown()
            thread.join()


def announcement(deliveries, hook, commit):
    """Waits for the hook's event for the commit, and returns (headers, body).
    Slack's format has only the short commit ID."""

    def found():
        return [
            (headers, body)
            for path, headers, body in deliveries
            if path == hook and commit[:7].encode() in body
        ]

    return wait(found, 180, f"the hook {hook} announces {commit}")[0]


def event_in(headers, body):
    return json.loads(
        parse_qs(body.decode())["payload"][0] if "urlencoded" in headers["content-type"] else body
    )


def login(claims):
    """Returns a JWT that is valid for an hour."""
    now_s = int(time.time())
    return _ISSUER.signs(iss=ORIGIN, iat=now_s, exp=now_s + 3600, **claims)
