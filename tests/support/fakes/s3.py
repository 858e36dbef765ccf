"""A fake S3 server in a thread, with fault injection.
It supports only the calls used by nodes, and ignores signatures."""

import ssl
import threading
from base64 import b64encode
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

PAGE = 2


class Bucket(ThreadingHTTPServer):
    """A fake bucket. Set ``fault`` to "killed", "slow", "full", "revoked", "read-only", "damages"
    (corrupts uploads), "rots" (corrupts downloads) or "unlisted" (returns 403 for a missing key).

    The next ``overloaded`` requests fail with 503. If ``verifies`` is set, the server verifies
    checksums. If ``token`` is set, any other session token has expired. ``range_start`` maps a
    requested offset to the one that is sent; ``None`` sends the whole object with status 200."""

    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.objects: dict[str, bytes] = {}
        self.put_at = "2001-01-01T00:00:00.000Z"
        self.fault = ""
        self.verifies = True
        self.overloaded = 0
        self.token: str | None = None
        self.range_start: Callable[[int], int | None] = lambda asked: asked
        self.fired: Counter[str] = Counter()
        self.ended = threading.Event()
        self.slow_s = 2.0

    @property
    def settings(self) -> dict[str, Any]:
        keys = {"lfs_access_key": "key", "lfs_secret_key": "secret"}
        return {
            "lfs_store": "s3://files/team",
            "lfs_endpoint": f"http://127.0.0.1:{self.server_port}",
            **keys,
        }

    def strikes(self, fault: str) -> bool:
        self.fired[fault] += self.fault == fault
        return self.fault == fault


@contextmanager
def bucket(tls: ssl.SSLContext | None = None) -> Iterator[Bucket]:
    with Bucket() as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server
        finally:
            server.ended.set()
            server.shutdown()
            thread.join()


class _Handler(BaseHTTPRequestHandler):
    server: Bucket

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def parse_request(self) -> bool:
        if not super().parse_request():
            return False
        server = self.server
        if server.overloaded > 0:
            server.overloaded -= 1
            status = 503
            code = b"SlowDown"
        elif self.headers["X-Amz-Security-Token"] != server.token:
            status = 400
            code = b"ExpiredToken"
        elif server.strikes("revoked"):
            status = 403
            code = b"InvalidAccessKeyId"
        elif (
            server.strikes("read-only")
            if self.command == "PUT"
            else self.path not in server.objects and server.strikes("unlisted")
        ):
            status = 403
            code = b"AccessDenied"
        else:
            return True
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self._answer(
            status, b"" if self.command == "HEAD" else b"<Error><Code>%b</Code></Error>" % code
        )
        return False

    def do_PUT(self) -> None:
        server = self.server
        size = int(self.headers["Content-Length"])
        if server.strikes("slow"):
            server.ended.wait(server.slow_s)
        killed = server.strikes("killed")
        content = self.rfile.read(size // 2 if killed else size)
        if killed or len(content) < size:
            return
        content = _flipped(content) if server.strikes("damages") else content
        if server.strikes("full"):
            self._answer(507, b"<Error><Code>XMinioStorageFull</Code></Error>")
        elif (
            b64encode(sha256(content).digest()).decode() != self.headers["X-Amz-Checksum-SHA256"]
            and server.verifies
        ):
            self._answer(400, b"<Error><Code>BadDigest</Code></Error>")
        else:
            server.objects[self.path] = content
            self._answer(200)

    def do_GET(self) -> None:
        server = self.server
        _, _, path, query, _ = urlsplit(self.path)
        if query:
            asked = {name: values[0] for name, values in parse_qs(query).items()}
            keys = sorted(key.removeprefix(f"{path}/") for key in server.objects)
            keys = [
                key
                for key in keys
                if key.startswith(asked["prefix"]) and key > asked.get("continuation-token", "")
            ]
            entry = (
                f"<Contents><Key>%s</Key><Size>%d</Size>"
                f"<LastModified>{server.put_at}</LastModified></Contents>"
            )
            page = "".join(
                entry % (key, len(server.objects[f"{path}/{key}"])) for key in keys[:PAGE]
            )
            page += (
                f"<NextContinuationToken>{keys[PAGE - 1]}</NextContinuationToken>"
                if len(keys) > PAGE
                else ""
            )
            self._answer(
                200,
                (
                    "<ListBucketResult "
                    f'xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{page}</ListBucketResult>'
                ).encode(),
            )
        elif path not in server.objects:
            self._answer(404, b"<Error><Code>NoSuchKey</Code></Error>")
        else:
            start = server.range_start(int(self.headers["Range"][6:-1]))
            size = len(server.objects[path])
            content = server.objects[path][start:]
            content = _flipped(content) if server.strikes("rots") else content
            if start is None:
                self._answer(200, content)
            else:
                self._answer(206, content, f"bytes {start}-{size - 1}/{size}")

    def do_HEAD(self) -> None:
        self.send_response(200 if self.path in self.server.objects else 404)
        self.send_header("Content-Length", str(len(self.server.objects.get(self.path, b""))))
        self.end_headers()

    def do_DELETE(self) -> None:
        self.server.objects.pop(self.path, None)
        self._answer(204)

    def _answer(self, status: int, body: bytes = b"", content_range: str = "") -> None:
        self.send_response(status)
        if content_range:
            self.send_header("Content-Range", content_range)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        return None


def _flipped(content: bytes) -> bytes:
    return bytes([content[0] ^ 1]) + content[1:]
