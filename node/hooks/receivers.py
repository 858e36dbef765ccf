"""HTTP to the receivers of webhooks. It follows no redirect, uses no proxy and keeps no cookie.

Only the status and ``Retry-After`` of a response are used. aiohttp's errors quote the URL and the response, so their texts are
never passed on.
"""

import asyncio
import time
from collections.abc import Mapping
from email.utils import mktime_tz, parsedate_tz

import aiohttp
from yarl import URL

from node.ports.hooks import RETRY_AFTER_S_MAX, Reception

ANSWER_S = 10.0


class HttpReceivers:
    """Implements ``ports.Receivers``, with a new connection for each event."""

    def __init__(self, answer_s: float = ANSWER_S) -> None:
        self._answer_s = answer_s
        self._session: aiohttp.ClientSession | None = None

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        try:
            async with (
                asyncio.timeout(self._answer_s),
                self._opened().post(URL(url, encoded=True), data=body, headers=headers, allow_redirects=False) as answer,
            ):
                redirect = ", and redirects are not followed" if 300 <= answer.status < 400 else ""
                return Reception(
                    answer.status, f"the receiver answered {answer.status}{redirect}", _retry_after_s(answer.headers)
                )
        except (aiohttp.ClientError, OSError, ValueError) as error:
            return Reception(0, self._reason(error))

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    def _opened(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(force_close=True),
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={"Content-Type": "application/json", "User-Agent": "gitquorum", "Accept-Encoding": "identity"},
                auto_decompress=False,
                trust_env=False,
            )
        return self._session

    def _reason(self, error: Exception) -> str:
        match error:
            case TimeoutError():
                return f"the receiver did not answer within {self._answer_s:g} s"
            case aiohttp.ClientConnectorCertificateError():
                return "the receiver's certificate is not trusted; set SSL_CERT_FILE on the nodes to trust its CA"
            case aiohttp.ClientSSLError():
                return "TLS with the receiver failed"
            case aiohttp.ClientConnectorDNSError():
                return "the receiver's host name cannot be resolved"
            case aiohttp.ClientConnectorError() | ValueError():
                return "the connection to the receiver failed"
        return "the receiver did not send an HTTP response"


def _retry_after_s(headers: Mapping[str, str]) -> float:
    """Parses ``Retry-After`` (RFC 9110, 10.2.3) as seconds, or as a date on the receiver's clock. Returns 0 if unusable."""
    value = headers.get("Retry-After", "").strip()
    if value.isascii() and value.isdigit():
        seconds = float(value)
    else:
        seconds = _timestamp(value) - (_timestamp(headers.get("Date", "")) or time.time())
    return min(max(seconds, 0.0), RETRY_AFTER_S_MAX)


def _timestamp(date: str) -> float:
    try:
        return float(mktime_tz(parsed)) if (parsed := parsedate_tz(date)) else 0.0
    except (ValueError, OverflowError, IndexError):
        return 0.0
