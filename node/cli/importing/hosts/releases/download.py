"""Downloads a release's file to disk, and checks its size and checksum as far as the source states
them.

A partial download continues with a range request, also in a later run. Hosts redirect downloads to
their object storage. The token is sent only until the first redirect that leaves the origin of the
file's URL.
"""

import hashlib
from pathlib import Path
from urllib.parse import urljoin, urlsplit

from urllib3 import BaseHTTPResponse

from node.cli.client.connection.urls import origin_of
from node.cli.client.errors import CommandError
from node.cli.client.progress import Progress
from node.cli.importing.hosts.api import (
    REDIRECTS,
    Interrupted,
    Response,
    SourceApi,
    opened,
    read,
)
from node.cli.importing.hosts.releases.model import File, fingerprint
from node.common.text.sizes import decimal_size

REDIRECTS_MAX = 5
PIECE_BYTES = 256 * 1024
ERROR_BYTES_MAX = 4096


class FileLost(CommandError):
    """The source lists the file, but has lost it, or does not send it through its API."""


class Download:
    def __init__(
        self, api: SourceApi, file: File, folder: Path, bytes_max: int, progress: Progress
    ) -> None:
        self._api = api
        self._file = file
        self._bytes_max = bytes_max
        self._progress = progress
        self.path = folder / fingerprint(file.url, file.version)
        self._sha256 = ""

    def run(self) -> str:
        """Returns the file's SHA-256. Raises ``CommandError``."""
        self._check_size(self._file.size_bytes or 0)
        response = self._api.patiently(self._attempt)
        if response.status not in (200, 206):
            problem = str(response.refusal())
            raise FileLost(problem) if response.status in (404, 410) else CommandError(problem)
        return self._sha256

    def _attempt(self) -> Response:
        have = self.path.stat().st_size if self._file.version and self.path.exists() else 0
        offset = max(have - 1, 0)  # the range must not be empty if the file is already complete
        url, answer = self._open({"Range": f"bytes={offset}-"} if offset else {})
        with answer:
            content_range = answer.headers.get("Content-Range", "")
            is_rest = answer.status == 206 and content_range.startswith(f"bytes {offset}-")
            if answer.status == 416 or (answer.status == 206 and not is_rest):
                raise self._discarded("the source cannot continue the download")
            if not (is_rest or answer.status == 200):
                body = read(url, answer, ERROR_BYTES_MAX)
                return Response(url, answer.status, answer.headers, body)
            self._store(url, answer, offset if is_rest else 0)
        self._verify()
        return Response(url, answer.status, answer.headers, b"")

    def _open(self, headers: dict[str, str]) -> tuple[str, BaseHTTPResponse]:
        url = self._file.url
        secret = self._api.authorization
        for _ in range(REDIRECTS_MAX + 1):
            answer = opened(url, {"Accept": "application/octet-stream", **headers, **secret})
            if answer.status not in REDIRECTS or "Location" not in answer.headers:
                return url, answer
            answer.close()
            target = _redirected(url, answer.headers["Location"])
            if origin_of(target) != origin_of(url):
                secret = {}
            url = target
        raise CommandError(f"{self._file.url} redirects more than {REDIRECTS_MAX} times")

    def _store(self, url: str, answer: BaseHTTPResponse, offset: int) -> None:
        self._check_size(offset + (answer.length_remaining or 0))
        with self.path.open("ab") as file:
            file.truncate(offset)
            while piece := read(url, answer, PIECE_BYTES):
                offset = offset + len(piece)
                if offset > self._bytes_max:
                    break
                file.write(piece)
                self._progress.report(f"{self._file.name}: {decimal_size(offset)} downloaded")
        self._check_size(offset)  # Windows does not delete an open file

    def _verify(self) -> None:
        size = self.path.stat().st_size
        expected = self._file.size_bytes
        if expected not in (None, size):
            raise self._discarded(f"the source sent {size:,} bytes instead of {expected:,}")
        with self.path.open("rb") as file:
            self._sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        if self._file.sha256 not in (None, self._sha256):
            raise self._discarded("the download does not match the source's checksum")

    def _check_size(self, size_bytes: int) -> None:
        if size_bytes > self._bytes_max:
            self.path.unlink(missing_ok=True)
            raise CommandError(
                f"it exceeds the limit of {self._bytes_max:,} bytes; "
                "raise lfs_file_bytes_max on the nodes"
            )

    def _discarded(self, problem: str) -> Interrupted:
        self.path.unlink(missing_ok=True)
        return Interrupted(problem)


def _redirected(url: str, location: str) -> str:
    """Returns the target of a redirect. It must use HTTPS, or the protocol of ``url``."""
    try:
        target = urlsplit(urljoin(url, location))
    except ValueError:
        target = urlsplit("")
    if target.scheme not in ("https", urlsplit(url).scheme) or not target.hostname:
        raise CommandError(
            f"{url.partition('?')[0]} redirects to an invalid or unencrypted address"
        )
    return target.geturl()
