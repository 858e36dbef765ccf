"""Receives webhooks from the fixtures. Their signed history fixes the port, so only one test can use it at a time."""

import json
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.waiting import wait

ADDRESS = ("127.0.0.1", 11931)
ORIGIN = "http://{}:{}".format(*ADDRESS)
SETTINGS = {"GITQUORUM_HOOK_TARGETS": json.dumps([ORIGIN])}
"""The settings that allow webhook deliveries. Use these settings only for nodes that run within ``receiving``."""


@contextmanager
def receiving():
    """Yields a list that collects (hook, headers, body) for each delivery. The hook is the URL's path."""
    deliveries = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            headers = {name.lower(): value for name, value in self.headers.items()}
            deliveries.append((self.path.lstrip("/"), headers, self.rfile.read(int(headers["content-length"]))))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    def bind():
        with suppress(OSError):
            return ThreadingHTTPServer(ADDRESS, Handler)

    with wait(bind, 300, f"the port of {ORIGIN} is free", 0.5) as server:
        # Must be a daemon: while a non-daemon thread runs, ``run_gitquorum`` starts a new process for each command.
        thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        try:
            yield deliveries
        finally:
            server.shutdown()
            thread.join()


def announcement(deliveries, hook, commit):
    """Waits for the hook's event for the commit, and returns (headers, body). Slack's format has only the short commit ID."""

    def found():
        return [(headers, body) for path, headers, body in deliveries if path == hook and commit[:7].encode() in body]

    return wait(found, 180, f"the hook {hook} announces {commit}")[0]
