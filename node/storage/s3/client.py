"""Sends requests to one bucket. botocore signs them, and aiohttp carries them.

``request`` streams, for a caller whose own client is waiting and will retry. ``call`` holds both
bodies in memory, so it can also repeat a request that timed out or whose answer broke off.
"""

import asyncio
import random
import re
from base64 import b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from hashlib import md5, sha256
from typing import Any
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

import aiohttp
from aiohttp.connector import Connection
from botocore.auth import SigV4Auth  # type: ignore[import-untyped]
from botocore.awsrequest import AWSRequest  # type: ignore[import-untyped]
from yarl import URL

from node.common.proxies import BadProxy, proxy_options
from node.common.resolver import CachingConnector
from node.ports.errors import BucketFailed, BucketRefused, BucketUnavailable
from node.storage.s3.credentials import BucketCredentials

CONNECT_S = 5.0
SILENCE_S = 25.0
"""The timeout for a silent connection. It must be shorter than git-lfs's timeout of 30 s."""
ANSWER_BYTES_MAX = 8 * 1024**2
PIECE_BYTES = 256 * 1024

_TRANSIENT = (408, 429, 500, 502, 503, 504)
_TRANSIENT_CODES = ("RequestTimeout", "ConditionalRequestConflict", "InternalError", "SlowDown")
"""These come with the statuses 400 and 409, or with 200 at the end of a multipart upload."""
_NOTHING = sha256().hexdigest()
_ADVICE = {
    "NotImplemented": "the server lacks a feature, such as conditional writes",
    "RequestTimeTooSkewed": "this machine's clock is wrong",
    "SignatureDoesNotMatch": "the secret key does not belong to the access key",
}


@dataclass(frozen=True, slots=True)
class Listed:
    key: str
    size_bytes: int
    modified_at: float
    """In seconds since 1970, by the bucket's clock."""


@dataclass(frozen=True, slots=True)
class Answer:
    status: int
    headers: Mapping[str, str]
    body: bytes


class _Connector(CachingConnector):
    """Aborts a connection that is given up with unsent bytes. To close it would wait for as long as
    the bucket does not read them."""

    async def connect(self, *args: Any, **kwargs: Any) -> Connection:
        connection = await super().connect(*args, **kwargs)
        transport = connection.transport

        def abort_if_stalled() -> None:
            if transport and not transport.is_closing() and transport.get_write_buffer_size():
                transport.abort()

        connection.add_callback(abort_if_stalled)
        return connection


class S3Client:
    """Connects on first use, and ``close`` disconnects it. Keys must need no escaping in a URL.
    Methods raise ``BucketFailed``."""

    def __init__(
        self,
        endpoint: str | None,
        region: str,
        bucket: str,
        credentials: BucketCredentials,
        pauses_s: Sequence[float],
    ) -> None:
        self._url = f"{endpoint or f'https://s3.{region}.amazonaws.com'}/{bucket}"
        self._region = region
        self._credentials = credentials
        self._pauses_s = pauses_s
        self._session: aiohttp.ClientSession | None = None

    @asynccontextmanager
    async def request(
        self,
        method: str,
        key: str,
        headers: Mapping[str, str] | None = None,
        body: bytes | AsyncIterator[bytes] | None = None,
        *,
        query: Mapping[str, str] | None = None,
        expected: tuple[int, ...] = (200,),
        retry: bool = True,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yields the unread answer. Retries transient failures, except for streams."""
        url = f"{self._url}/{key}" if key else self._url
        if query:
            url += f"?{urlencode(sorted(query.items()), quote_via=quote)}"
        send = partial(self._send, method, url, headers or {}, body)
        can_retry = retry and not isinstance(body, AsyncIterator)
        try:
            async with await (self._retried(send) if can_retry else send()) as answer:
                if answer.status not in expected:
                    raise self.refusal(answer, await error_code(answer))
                yield answer
        except BadProxy as error:
            raise BucketFailed(str(error)) from error
        except aiohttp.ClientHttpProxyError as error:
            raise BucketUnavailable(f"the proxy in HTTPS_PROXY answers {error.status}") from error
        except (TimeoutError, aiohttp.ClientError) as error:
            raise BucketUnavailable(
                f"the bucket does not answer: {type(error).__name__}"
            ) from error

    async def call(
        self,
        method: str,
        key: str,
        headers: Mapping[str, str] | None = None,
        body: bytes | None = None,
        *,
        query: Mapping[str, str] | None = None,
        expected: tuple[int, ...] = (200,),
        retry: bool = True,
    ) -> Answer:
        """Returns the whole answer. The request may have taken effect more than once."""
        headers = dict(headers or {})
        if body is not None:
            # All stores check this header, and Object Lock requires it.
            checksum = await asyncio.to_thread(md5, body, usedforsecurity=False)
            headers["Content-MD5"] = b64encode(checksum.digest()).decode()
            headers["Content-Length"] = str(len(body))
            headers["X-Amz-Content-SHA256"] = "UNSIGNED-PAYLOAD"
        once = partial(self._call_once, method, key, headers, body, query, expected)
        for pause_s in self._pauses_s if retry else ():
            with suppress(BucketUnavailable):
                return await once()
            await _pause(pause_s)
        return await once()

    async def _call_once(
        self,
        method: str,
        key: str,
        headers: Mapping[str, str],
        body: bytes | None,
        query: Mapping[str, str] | None,
        expected: tuple[int, ...],
    ) -> Answer:
        """aiohttp has no timeout for a server that stops reading, so each piece renews one."""
        loop = asyncio.get_running_loop()
        stall = asyncio.timeout(None)

        def renew(deadline: float | None) -> None:
            with suppress(RuntimeError):  # the answer may have arrived before the last piece left
                stall.reschedule(deadline)

        async def pieces(content: bytes) -> AsyncIterator[bytes]:
            for start in range(0, len(content), PIECE_BYTES):
                renew(loop.time() + SILENCE_S)
                yield content[start : start + PIECE_BYTES]
            renew(None)

        stream = pieces(body) if body else body
        request = self.request(
            method, key, headers, stream, query=query, expected=expected, retry=False
        )
        try:
            async with stall, request as answer:
                content = await _text(answer)
                if method == "POST" and b"<Error>" in content:
                    raise self.refusal(answer, _code_in(content))
                return Answer(answer.status, answer.headers, content)
        except TimeoutError as error:
            raise BucketUnavailable("the bucket has stopped receiving") from error

    async def pages(self, prefix: str) -> AsyncGenerator[list[Listed], None]:
        """Yields the objects whose keys have this prefix. Any page may be empty."""
        query = {"list-type": "2", "prefix": prefix}
        while True:
            answer = await self.call("GET", "", query=query)
            try:
                page, following = _page(answer.body)
            except (ElementTree.ParseError, ValueError) as error:
                raise BucketFailed(f"cannot parse the bucket listing: {error}") from error
            yield page
            if not following:
                return
            if following == query.get("continuation-token"):
                raise BucketFailed("the bucket listing repeats a page")
            query["continuation-token"] = following

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
            self._session = None

    def refusal(self, answer: aiohttp.ClientResponse, code: str) -> BucketFailed:
        said = f"the bucket answers {answer.status} {code}"
        if answer.status in _TRANSIENT or code in _TRANSIENT_CODES:
            return BucketUnavailable(said)
        if code == "AccessDenied":
            said += f" to s3:{_action(answer)}"
        advice = self._credentials.advice(code) or _ADVICE.get(code)
        region = answer.headers.get("X-Amz-Bucket-Region", self._region)
        if region != self._region and re.fullmatch("[a-z0-9-]{1,64}", region):
            advice = f"it is in the region {region}"
        return BucketRefused(f"{said}: {advice}" if advice else said, answer.status, code)

    async def _send(
        self,
        method: str,
        url: str,
        headers: Mapping[str, str],
        body: bytes | AsyncIterator[bytes] | None,
    ) -> aiohttp.ClientResponse:
        signed = {"X-Amz-Content-SHA256": _NOTHING, **headers}
        length = signed.pop("Content-Length", None)
        credentials = await self._credentials.current()
        request = AWSRequest(method, url, signed)
        SigV4Auth(credentials, "s3", self._region).add_auth(request)
        sent = {**request.headers, "Accept-Encoding": "identity"}
        if length is not None:
            sent["Content-Length"] = length

        if self._session is None:  # the session must be created inside the event loop that uses it
            timeout = aiohttp.ClientTimeout(
                connect=SILENCE_S, sock_connect=CONNECT_S, sock_read=SILENCE_S
            )
            # No limit is needed, because the callers bound their requests.
            connector = _Connector(limit=0)
            self._session = aiohttp.ClientSession(
                connector=connector, timeout=timeout, cookie_jar=aiohttp.DummyCookieJar()
            )
        target = URL(url, encoded=True)
        proxy = proxy_options(url)
        return await self._session.request(
            method, target, data=body, headers=sent, allow_redirects=False, **proxy
        )

    async def _retried(
        self, send: Callable[[], Awaitable[aiohttp.ClientResponse]]
    ) -> aiohttp.ClientResponse:
        for pause_s in self._pauses_s:
            try:
                answer = await send()
            except aiohttp.ClientConnectionError as error:
                if isinstance(error, TimeoutError):  # the caller's client would time out first
                    raise
            else:
                if answer.status not in _TRANSIENT:
                    return answer
                answer.release()
            await _pause(pause_s)
        return await send()


async def error_code(answer: aiohttp.ClientResponse) -> str:
    return _code_in(await _text(answer)) or answer.reason or ""


def _code_in(body: bytes) -> str:
    found = re.search(rb"<Code>(\w{1,64})</Code>", body)
    return found[1].decode() if found else ""


def _action(answer: aiohttp.ClientResponse) -> str:
    """Returns the permission that the request needs."""
    if "list-type" in answer.url.query:
        return "ListBucket"
    return "PutObject" if answer.method == "POST" else f"{answer.method.title()}Object"


def _page(listing: bytes) -> tuple[list[Listed], str]:
    """Returns the objects and the token of the next page."""
    page = ElementTree.fromstring(listing)
    if not page.tag.endswith("ListBucketResult"):
        raise ValueError("it is another document")
    following = page.findtext("{*}NextContinuationToken", "")
    if page.findtext("{*}IsTruncated") == "true" and not following:
        raise ValueError("it is truncated, and names no next page")
    objects = [
        Listed(
            entry.findtext("{*}Key", ""),
            int(entry.findtext("{*}Size", "")),
            datetime.fromisoformat(entry.findtext("{*}LastModified", "")).timestamp(),
        )
        for entry in page.iterfind("{*}Contents")
    ]
    return objects, following


async def _text(answer: aiohttp.ClientResponse) -> bytes:
    text = bytearray()
    while len(text) <= ANSWER_BYTES_MAX:
        piece = await answer.content.read(PIECE_BYTES)
        if not piece:
            break
        text += piece
    return bytes(text)


async def _pause(pause_s: float) -> None:
    await asyncio.sleep(pause_s * random.uniform(0.5, 1.0))
