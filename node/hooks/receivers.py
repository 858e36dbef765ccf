"""HTTP to the receivers of webhooks. It follows no redirect, uses no proxy and keeps no cookie.

Of an answer it reads the status. aiohttp's errors quote the URL and the answer, so their texts are never passed on.
"""

import asyncio
from collections.abc import Mapping

import aiohttp
from yarl import URL

from node.ports.hooks import Reception

ANSWER_S = 10.0


class HttpReceivers:
    """``ports.Receivers``. Each event has a connection of its own."""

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
                return Reception(answer.status, f"the receiver answered {answer.status}{redirect}")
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
                return "the receiver's certificate is not accepted; on the nodes SSL_CERT_FILE can name an authority"
            case aiohttp.ClientSSLError():
                return "TLS with the receiver failed"
            case aiohttp.ClientConnectorDNSError():
                return "the receiver's name is not known"
            case aiohttp.ClientConnectorError() | ValueError():
                return "the receiver cannot be connected to"
        return "the receiver gave no HTTP answer"
