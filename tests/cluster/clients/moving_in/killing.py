"""Kills a command at each kind of request that it sends through a proxy."""

import json
import os
import re
import signal
import subprocess
import tempfile
import threading
import time
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.cluster.harness import Ran

TIMEOUT_S = 600
_NAMES = re.compile(
    r"(?<=/acme/)[\w-]+|(?<=/users/)[^/]+|(?<=/collaborators/)[^/]+|\b[\da-f-]*\d[\da-f-]*\b"
)
_FRAMING = ("connection", "content-length", "transfer-encoding", "expect")


class Killer:
    """A write is interrupted twice: before the server gets it, and before the command gets the
    answer. The command is killed with SIGKILL, and so are its children."""

    def __init__(self):
        self.kills = []
        self._lock = threading.Lock()
        self._victim = None

    def run(self, command, environment, folder):
        """Repeats the command until it sends no new kind of request, and returns that last run.
        A later command is interrupted again at each write, but only at new kinds of reads."""
        self.kills = [each for each in self.kills if each.startswith("before GET")]
        while True:
            kills = len(self.kills)
            ran = self._run_once(command, environment, folder)
            if len(self.kills) == kills:
                return ran

    def _run_once(self, command, environment, folder):
        began = time.monotonic()
        with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
            options = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": err}
            with self._lock:
                process = self._victim = subprocess.Popen(
                    command, env=environment, cwd=folder, start_new_session=True, **options
                )
            try:
                code = process.wait(TIMEOUT_S)
            finally:
                with self._lock:
                    self._kill()
            out.seek(0)
            err.seek(0)
            return Ran(code, out.read(), err.read(), time.monotonic() - began)

    def strikes(self, moment):
        with self._lock:
            if moment in self.kills or self._victim is None:
                return False
            self.kills.append(moment)
            self._kill()
            return True

    def _kill(self):
        if self._victim:
            with suppress(ProcessLookupError):
                os.killpg(self._victim.pid, signal.SIGKILL)
        self._victim = None

    @contextmanager
    def before(self, url):
        """Yields the URL of a proxy for the server at ``url``."""
        with ThreadingHTTPServer(("127.0.0.1", 0), _Relay) as proxy:
            proxy.killer = self
            proxy.upstream = url.removeprefix("http://")
            threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
            try:
                yield f"http://127.0.0.1:{proxy.server_address[1]}"
            finally:
                proxy.shutdown()


class _Relay(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with suppress(ConnectionError, EOFError):
            super().handle()

    def relay(self):
        body = self._body()
        kind = _kind_of(self.command, self.path, body)
        is_write = self.command != "GET" and "upload-pack" not in self.path
        if self.server.killer.strikes(f"before {kind}"):
            raise EOFError
        with closing(HTTPConnection(self.server.upstream, timeout=TIMEOUT_S)) as upstream:
            upstream.request(self.command, self.path, body, dict(_unframed(self.headers.items())))
            answer = upstream.getresponse()
            content = answer.read()
        if is_write and answer.status < 300 and self.server.killer.strikes(f"after {kind}"):
            raise EOFError
        self.send_response_only(answer.status)
        for name, value in (*_unframed(answer.getheaders()), ("Content-Length", len(content))):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = relay

    def _body(self):
        if self.headers["Transfer-Encoding"] != "chunked":
            return self._exactly(int(self.headers["Content-Length"] or 0))
        pieces = []
        while size := int(self.rfile.readline().strip() or b"0", 16):
            pieces.append(self._exactly(size + 2)[:-2])
        self._exactly(2)
        return b"".join(pieces)

    def _exactly(self, size):
        data = self.rfile.read(size)
        if len(data) < size:
            raise EOFError
        return data


def _kind_of(method, target, body):
    """All edits of accounts and rights have one path, so their fields tell them apart."""
    path = _NAMES.sub("*", target.partition("?")[0])
    if (method, path) != ("PATCH", "/access"):
        return f"{method} {path}"
    fields = {field for record in json.loads(body).values() for field in record or ()}
    return f"{method} {path} {','.join(sorted(fields))}"


def _unframed(headers):
    return [(name, value) for name, value in headers if name.lower() not in _FRAMING]
