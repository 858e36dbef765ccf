"""The urllib3 HTTP client for pushes and uploads. API requests and backups use the ``client`` module, which starts faster."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from urllib.parse import urlsplit

from urllib3 import BaseHTTPResponse, HTTPConnectionPool, HTTPSConnectionPool
from urllib3.exceptions import ConnectTimeoutError, HTTPError

from node.command.client import silence
from node.command.remote import trust

BLOCK_BYTES = 256 * 1024


class Connection:
    """A connection to one node that reopens when needed. It uses no proxy, follows no redirect and repeats no request."""

    def __init__(self, url: str, timeout_s: float) -> None:
        parts = urlsplit(url)
        self._url, self._prefix, host = url, parts.path.rstrip("/"), parts.hostname or ""
        self._pool = (
            HTTPSConnectionPool(host, parts.port or 443, timeout_s, blocksize=BLOCK_BYTES, ssl_context=trust.tls_context(url))
            if parts.scheme == "https"
            else HTTPConnectionPool(host, parts.port or 80, timeout_s, blocksize=BLOCK_BYTES)
        )

    @contextmanager
    def request(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes | Iterable[bytes] | None = None
    ) -> Iterator[BaseHTTPResponse]:
        """Yields the unread response. Network errors raise ``NodeSilent``, but a truncated body only causes a short read."""
        try:
            response = self._pool.urlopen(
                method,
                self._prefix + path,
                body,
                headers,
                retries=False,
                redirect=False,
                preload_content=False,
                enforce_content_length=False,
            )
            try:
                yield response
            finally:
                response.close()  # the connection stays open if the whole body was read
                response.release_conn()
        except HTTPError as error:
            cause = next((each for each in (*error.args, error.__cause__) if isinstance(each, Exception)), error)
            # ConnectTimeoutError is the base class of all failures to connect.
            raise silence(self._url, cause, sent=not isinstance(error, ConnectTimeoutError)) from cause

    def close(self) -> None:
        self._pool.close()
