"""A fake S3 server in a thread, with fault injection.
It supports only the calls used by nodes and backups, and checks only which headers are signed."""

import itertools
import re
import ssl
import threading
from base64 import b64encode
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from hashlib import md5, sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BytesIO
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

PAGE = 2
APPENDER = "appender"


class Error(NamedTuple):
    status: int
    code: str
    message: str = ""


class Bucket(ThreadingHTTPServer):
    """A fake bucket. Set ``fault`` to "killed", "slow", "full", "revoked", "read-only", "damages"
    (corrupts uploads), "rots" (corrupts downloads) or "unlisted" (returns 403 for a missing key).

    The next ``overloaded`` requests fail with 503. If ``verifies`` is set, the server verifies
    checksums. If ``token`` is set, any other session token has expired. ``range_start`` maps a
    requested offset to the one that is sent; ``None`` sends the whole object with status 200.

    ``intercept`` is called with the method and the path before each request. It may block, and may
    return a fault for that request: "overloaded", "dropped" (before the request takes effect),
    "unanswered" (after it has), "cut" (half of the answer), "late error" (in a body with status
    200) or an ``Error``. The access key ``APPENDER`` may neither delete nor overwrite."""

    request_queue_size = 64

    def __init__(self, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.objects: dict[str, bytes] = {}
        self.put_at: str | None = "2001-01-01T00:00:00.000Z"
        """With ``None``, each object is a second newer than the one before."""
        self.times: dict[str, int] = {}
        self.counter = itertools.count(1)
        self.uploads: dict[str, dict[int, bytes]] = {}
        self.requests: list[tuple[str, str]] = []
        self.intercept: Callable[[str, str], str | Error | None] = lambda method, path: None
        self.page = PAGE
        self.part_bytes_min = 5 * 1024**2
        self.conditional = True
        self.wants_signed_headers = False
        """Ceph 19.2.6 does. gitquorum 0.7.0 does not sign Content-Type."""
        self.limited_keys: dict[str, tuple[str, ...]] = {}
        """Maps access keys to the only methods that they may use. A revoked key has none."""
        self.lock = threading.Lock()
        self.fault = ""
        self.verifies = True
        self.overloaded = 0
        self.token: str | None = None
        self.range_start: Callable[[int], int | None] = lambda asked: asked
        self.fired: Counter[str | Error] = Counter()
        self.ended = threading.Event()
        self.slow_s = 2.0
        self.piece_s = 0.0
        """The time that each 16 KiB of a body take, in either direction."""

    @property
    def settings(self) -> dict[str, Any]:
        keys = {"lfs_access_key": "key", "lfs_secret_key": "secret"}
        return {
            "lfs_store": "s3://files/team",
            "lfs_endpoint": f"http://127.0.0.1:{self.server_port}",
            **keys,
        }

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which a backup reaches this server. Its only bucket is "files"."""
        return {
            "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{self.server_port}",
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
        }

    def time_of(self, path: str) -> str:
        return self.put_at or datetime.fromtimestamp(self.times.get(path, 0), UTC).isoformat()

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
        server.requests.append((self.command, self.path))
        if self.headers["Host"].startswith("files."):
            self.path = "/files" + self.path.replace("/?", "?", 1)
        self.fault = server.intercept(self.command, self.path)
        if self.fault:
            with server.lock:
                server.fired[self.fault] += 1
        if self.fault == "dropped":
            return False
        message = b""
        if isinstance(self.fault, Error):
            status = self.fault.status
            code = self.fault.code.encode()
            message = self.fault.message.encode()
        elif server.overloaded > 0 or self.fault == "overloaded":
            server.overloaded = max(0, server.overloaded - 1)
            status = 503
            code = b"SlowDown"
        elif not re.match(r"/files([/?]|$)", self.path):
            status = 404
            code = b"NoSuchBucket"
        elif self._exceeds_rights() or self._has_unsigned_headers():
            status = 403
            code = b"AccessDenied"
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
        error = b"<Error><Code>%b</Code><Message>%b</Message></Error>" % (code, message)
        self._answer(status, b"" if self.command == "HEAD" else error)
        return False

    def _has_unsigned_headers(self) -> bool:
        names = re.findall(r"(?m)^(content-type|x-amz-[\w-]+):", str(self.headers).lower())
        signed = self.headers.get("Authorization", "")
        return self.server.wants_signed_headers and any(name not in signed for name in names)

    def _paced(self, size: int) -> Iterator[int]:
        """Yields the sizes of a body's pieces, as fast as the link carries them."""
        step = 16 * 1024 if self.server.piece_s else max(size, 1)
        for start in range(0, size, step):
            self.server.ended.wait(self.server.piece_s)
            yield min(step, size - start)

    def _exceeds_rights(self) -> bool:
        """Follows the policy in ``docs/run/backup-buckets.md``."""
        for key, methods in self.server.limited_keys.items():
            if f"Credential={key}/" in self.headers.get("Authorization", ""):
                return self.command not in methods
        if f"Credential={APPENDER}/" not in self.headers.get("Authorization", ""):
            return False
        if self.command == "DELETE":
            return "uploadId=" not in self.path
        creates = "?" not in self.path if self.command == "PUT" else "uploadId=" in self.path
        return creates and self.headers["If-None-Match"] != "*"

    def do_PUT(self) -> None:
        server = self.server
        size = int(self.headers["Content-Length"])
        if server.strikes("slow"):
            server.ended.wait(server.slow_s)
        killed = server.strikes("killed")
        content = b"".join(map(self.rfile.read, self._paced(size // 2 if killed else size)))
        if killed or len(content) < size:
            return
        content = _flipped(content) if server.strikes("damages") else content
        if server.strikes("full"):
            self._answer(507, b"<Error><Code>XMinioStorageFull</Code></Error>")
        elif server.verifies and not self._matches_checksum(content):
            self._answer(400, b"<Error><Code>BadDigest</Code></Error>")
        elif "uploadId" not in self._query:
            self._store(content)
        elif (parts := server.uploads.get(self._query["uploadId"])) is None:
            self._answer(404, b"<Error><Code>NoSuchUpload</Code></Error>")
        else:
            parts[int(self._query["partNumber"])] = content
            self._answer(200, ETag=f'"{md5(content).hexdigest()}"')

    def _matches_checksum(self, content: bytes) -> bool:
        if "Content-MD5" in self.headers:
            return b64encode(md5(content).digest()).decode() == self.headers["Content-MD5"]
        return b64encode(sha256(content).digest()).decode() == self.headers["X-Amz-Checksum-SHA256"]

    @property
    def _query(self) -> dict[str, str]:
        query = parse_qs(urlsplit(self.path).query, keep_blank_values=True)
        return {name: values[0] for name, values in query.items()}

    def _store(self, content: bytes) -> None:
        server = self.server
        path = urlsplit(self.path).path
        with server.lock:
            is_conditional = server.conditional and self.headers["If-None-Match"] == "*"
            is_refused = is_conditional and path in server.objects
            if not is_refused:
                server.times[path] = next(server.counter)
                server.objects[path] = content
                server.uploads.pop(self._query.get("uploadId", ""), None)
        if is_refused:
            self._answer(412, b"<Error><Code>PreconditionFailed</Code></Error>")
        else:
            self._answer(200, b"<CompleteMultipartUploadResult/>" if self._query else b"")

    def do_POST(self) -> None:
        server = self.server
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if self.fault == "late error":
            self._answer(200, b"  <Error><Code>InternalError</Code></Error>")
        elif "uploads" in self._query:
            upload = f"upload+{next(server.counter)}/="
            server.uploads[upload] = {}
            self._answer(200, f"<Result><UploadId>{upload}</UploadId></Result>".encode())
        elif (parts := server.uploads.get(self._query["uploadId"])) is None:
            self._answer(404, b"<Error><Code>NoSuchUpload</Code></Error>")
        else:
            listed = re.findall(r'<PartNumber>(\d+)</PartNumber><ETag>"(\w+)"', body)
            contents = [parts.get(int(number), b"") for number, _ in listed]
            if [md5(each).hexdigest() for each in contents] != [tag for _, tag in listed]:
                self._answer(400, b"<Error><Code>InvalidPart</Code></Error>")
            elif any(len(each) < server.part_bytes_min for each in contents[:-1]):
                self._answer(400, b"<Error><Code>EntityTooSmall</Code></Error>")
            else:
                self._store(b"".join(contents))

    def do_GET(self) -> None:
        server = self.server
        _, _, path, query, _ = urlsplit(self.path)
        content = server.objects.get(path)
        if query:
            self._list(path)
        elif content is None:
            self._answer(404, b"<Error><Code>NoSuchKey</Code></Error>")
        elif not content:
            self._answer(416, b"<Error><Code>InvalidRange</Code></Error>")
        else:
            first, _, last = self.headers["Range"].removeprefix("bytes=").partition("-")
            start = server.range_start(int(first))
            size = len(content)
            end = min(size, int(last) + 1) if last and start is not None else size
            content = content[start:end]
            content = _flipped(content) if server.strikes("rots") else content
            if start is None:
                self._answer(200, content)
            else:
                self._answer(206, content, **{"Content-Range": f"bytes {start}-{end - 1}/{size}"})

    def _list(self, path: str) -> None:
        server = self.server
        prefix = f"{path}/{self._query['prefix']}"
        after = f"{path}/{self._query.get('continuation-token', '')}"
        objects = server.objects.copy()
        paths = sorted(each for each in objects if each.startswith(prefix) and each > after)
        keys = {each: each.removeprefix(f"{path}/") for each in paths[: server.page]}
        page = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(objects[each])}</Size>"
            f"<LastModified>{server.time_of(each)}</LastModified></Contents>"
            for each, key in keys.items()
        )
        if len(paths) > server.page:
            page += f"<NextContinuationToken>{max(keys.values())}</NextContinuationToken>"
        namespace = "http://s3.amazonaws.com/doc/2006-03-01/"
        self._answer(
            200, f'<ListBucketResult xmlns="{namespace}">{page}</ListBucketResult>'.encode()
        )

    def do_HEAD(self) -> None:
        self.send_response(200 if self.path in self.server.objects else 404)
        self.send_header("Content-Length", str(len(self.server.objects.get(self.path, b""))))
        self.end_headers()

    def do_DELETE(self) -> None:
        self.server.objects.pop(self.path, None)
        self.server.uploads.pop(self._query.get("uploadId", ""), None)
        self._answer(204)

    def _answer(self, status: int, body: bytes = b"", **headers: str) -> None:
        if self.fault == "unanswered":
            return
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        rest = BytesIO(body)
        for size in self._paced(len(body) // 2 if self.fault == "cut" else len(body)):
            self.wfile.write(rest.read(size))

    def log_message(self, *_: object) -> None:
        return None


def _flipped(content: bytes) -> bytes:
    return bytes([content[0] ^ 1]) + content[1:]
