"""Runs the Git host and the bucket that the fixtures' push mirrors and backups write to.

The signed history of the fixtures fixes the ports, so only one test can use them at a time. Both
keep their content in a folder, which is archived with the cluster.
"""

import base64
import json
import os
import subprocess
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.cluster.harness import git
from tests.support.fakes.s3 import Bucket

GIT_PORT = 11932
BUCKET_PORT = 11933
GIT_ORIGIN = f"http://127.0.0.1:{GIT_PORT}"
GIT_TOKEN = "a-token-of-the-other-host"
SETTINGS = {"GITQUORUM_MIRROR_TARGETS": json.dumps([GIT_ORIGIN])}
BACKUPS = "s3://files/git"
SECRET_FILE = "backup.secret"
BUCKET_OPTIONS = (
    *("--secret-file", SECRET_FILE),
    *("--s3-endpoint", f"http://127.0.0.1:{BUCKET_PORT}"),
    *("--s3-credentials", "aws-credentials"),
)
"""Options are used instead of variables, so that a node has only what its schedule stores."""
ARCHIVED = ("targets", "bucket", SECRET_FILE)


@contextmanager
def git_host(folder):
    """Serves the repositories in ``folder/targets`` to whoever has ``GIT_TOKEN``."""
    server = ThreadingHTTPServer(("127.0.0.1", GIT_PORT), _GitHandler)
    server.root = folder / "targets"
    with _serving(server):
        yield


def target_of(folder, name):
    """Returns the path of a repository on the Git host, and creates it if it is absent."""
    path = folder / "targets" / f"{name}.git"
    if not path.exists():
        git("init", "--bare", "--template=", "--initial-branch=main", str(path), cwd=folder)
    return path


@contextmanager
def bucket(folder):
    """Yields an S3 server with the files in ``folder/bucket``, and saves new ones there."""
    (folder / "aws-credentials").write_text(
        "[default]\naws_access_key_id = key\naws_secret_access_key = a-key-of-the-bucket\n"
    )
    root = folder / "bucket"
    server = Bucket(BUCKET_PORT)
    server.put_at = None
    server.page = 1000
    for path in root.rglob("*"):
        if path.is_file():
            server.objects[f"/{path.relative_to(root)}"] = path.read_bytes()
    with _serving(server):
        yield server
    for name, content in server.objects.items():
        path = root / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


@contextmanager
def _serving(server):
    # While a non-daemon thread runs, ``run_gitquorum`` starts a new process for each command.
    thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
    with server:
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


class _GitHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        credentials = base64.b64decode(self.headers.get("Authorization", "").partition(" ")[2])
        if GIT_TOKEN.encode() not in credentials:
            self._answer(401, {"WWW-Authenticate": 'Basic realm="git"'})
            return
        path, _, query = self.path.partition("?")
        environment = {
            "PATH": os.environ["PATH"],
            "GIT_PROJECT_ROOT": str(self.server.root),
            "GIT_HTTP_EXPORT_ALL": "1",
            "REMOTE_USER": "mirror",
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
        }
        ran = subprocess.run(
            ["git", "http-backend"], input=body, env=environment, capture_output=True, check=False
        )
        head, _, content = ran.stdout.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().splitlines())
        self._answer(int(headers.pop("Status", "200")[:3]), headers, content)

    def do_POST(self):
        self.do_GET()

    def _answer(self, status, headers, content=b""):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_):
        pass
