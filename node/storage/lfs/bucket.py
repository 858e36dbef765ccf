"""Stores large files through S3's HTTP API. botocore signs the requests, and aiohttp streams them.

A file's key is ``PREFIX/SHA256/UPLOAD``. Each upload has a key of its own, so no upload overwrites
a file, and no deletion removes a later upload of the same bytes.
"""

import asyncio
import random
import re
from base64 import b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import datetime
from functools import partial
from hashlib import sha256
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

import aiohttp
from botocore.auth import SigV4Auth  # type: ignore[import-untyped]
from botocore.awsrequest import AWSRequest  # type: ignore[import-untyped]
from yarl import URL

from node.common.proxies import BadProxy, proxy_options
from node.common.resolver import CachingConnector
from node.config import Config
from node.ports.errors import BucketFailed, BucketUnavailable
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.storage.lfs.credentials import REFUSALS, BucketCredentials
from node.storage.lfs.incoming import PIECE_BYTES

CONNECT_S = 5.0
SILENCE_S = 25.0
"""The timeout for a silent connection. It must be shorter than git-lfs's timeout of 30 s."""
ANSWER_BYTES_MAX = 4 * 1024**2
RETRY_PAUSES_S = (0.1, 0.4, 1.0)

_TRANSIENT = (408, 429, 500, 502, 503, 504)
_NOTHING = sha256().hexdigest()
_PROBE = LargeFile(Digest(sha256(b"0").hexdigest()), 1, "probe")
_MISMATCH = LargeFile(_PROBE.sha256, 1, "mismatch")
_KEY = re.compile(r"([0-9a-f]{64})/([0-9a-z]+-[0-9a-f-]{1,64})")
"""Keys that do not match this pattern are never listed, and therefore never deleted."""


class S3Bucket:
    """Implements ``ports.Bucket``. It connects on first use, and ``close`` disconnects it."""

    def __init__(self, config: Config) -> None:
        assert config.lfs_store is not None
        self.problem = "it has not been checked yet"
        self.verifies = False
        name, _, prefix = config.lfs_store.removeprefix("s3://").partition("/")
        self._url = (
            f"{config.lfs_endpoint or f'https://s3.{config.lfs_region}.amazonaws.com'}/{name}"
        )
        self._prefix = f"{prefix}/" if prefix else ""
        self._credentials = BucketCredentials(config)
        self._region = config.lfs_region
        self._session: aiohttp.ClientSession | None = None

    async def check(self) -> None:
        """Probes the bucket. A healthy bucket is only read, because test writes would accumulate in
        a versioned bucket."""
        if not self.problem:
            with suppress(BucketFailed):
                return await self._read_probe()
        try:
            async with self._request("PUT", self._key(_PROBE), _PROBE, b"0"):
                pass
            async with self._request(
                "PUT", self._key(_MISMATCH), _MISMATCH, b"1", expected=(200, 400)
            ) as answer:
                if answer.status == 400:
                    code = await _code(answer)
                    if code in REFUSALS:
                        # Such a refusal says nothing about checksums.
                        raise self._refusal(answer, code)
                self.verifies = answer.status == 400
            await self._read_probe()
        except BucketFailed as error:
            self.problem = str(error)
            raise
        self.problem = ""

    async def _read_probe(self) -> None:
        async for _ in self.read(_PROBE, 0):
            pass

    async def put(self, file: LargeFile, pieces: AsyncIterator[bytes]) -> None:
        """Uploads a file. It cannot retry, because the stream is not buffered.
        After a failure, git-lfs resends the file."""
        if self.problem:
            await self.check()
        failures: list[Exception] = []

        async def watched() -> AsyncIterator[bytes]:
            try:
                async for piece in pieces:
                    yield piece
            except Exception as error:
                # Otherwise aiohttp would report this error as a connection error.
                failures.append(error)
                raise

        try:
            async with self._request("PUT", self._key(file), file, watched()):
                pass
        except BucketFailed as error:
            if failures:
                raise failures[0] from None
            if not isinstance(error, BucketUnavailable):
                # Cleared only when a check writes to the bucket successfully.
                self.problem = str(error)
            raise

    async def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]:
        """A server may ignore the range and send the whole file (RFC 9110, 14.2).
        The bytes before ``offset`` are dropped."""
        if offset == file.size_bytes:
            return
        async with self._request(
            "GET", self._key(file), more={"Range": f"bytes={offset}-"}, expected=(200, 206)
        ) as answer:
            at = _first_byte(answer, offset)
            if answer.content_length != file.size_bytes - at:
                raise BucketFailed("the file in the bucket has the wrong size")
            async for piece in answer.content.iter_chunked(PIECE_BYTES):
                wanted = piece[max(0, offset - at) :]
                if wanted:
                    yield wanted
                at += len(piece)

    async def has(self, file: LargeFile) -> bool:
        """A 403 counts as a missing file, as S3 sends it if ``s3:ListBucket`` is denied.
        ``check`` detects bad credentials."""
        async with self._request("HEAD", self._key(file), expected=(200, 400, 403, 404)) as answer:
            # An expired token gets 400, and the answer to HEAD has no error code.
            if answer.status in (400, 403):
                await self.check()
            if answer.status == 400:
                raise self._refusal(answer, await _code(answer))
            return answer.status == 200 and answer.content_length == file.size_bytes

    async def older(self, prefix: str, before_ms: int) -> AsyncGenerator[LargeFile, None]:
        query: dict[str, str] | None = {"list-type": "2", "prefix": self._prefix + prefix}
        while query:
            async with self._request(
                "GET", f"{self._url}?{urlencode(sorted(query.items()), quote_via=quote)}"
            ) as answer:
                listing = await _text(answer)
            try:
                files, following = self._page(listing, before_ms)
            except (ElementTree.ParseError, ValueError) as error:
                raise BucketFailed(f"cannot parse the bucket listing: {error}") from error
            for file in files:
                yield file
            query = {**query, "continuation-token": following} if following else None

    def _page(self, listing: bytes, before_ms: int) -> tuple[list[LargeFile], str]:
        page = ElementTree.fromstring(listing)
        files = []
        for entry in page.iterfind("{*}Contents"):
            key = _KEY.fullmatch(entry.findtext("{*}Key", "").removeprefix(self._prefix))
            if (
                key
                and datetime.fromisoformat(entry.findtext("{*}LastModified", "")).timestamp() * 1000
                < before_ms
            ):
                files.append(LargeFile(Digest(key[1]), int(entry.findtext("{*}Size", "")), key[2]))
        return files, page.findtext("{*}NextContinuationToken", "")

    async def delete(self, file: LargeFile) -> None:
        async with self._request("DELETE", self._key(file), expected=(200, 204)):
            pass

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    def _key(self, file: LargeFile) -> str:
        return f"{self._url}/{self._prefix}{file.sha256}/{file.upload}"

    @asynccontextmanager
    async def _request(
        self,
        method: str,
        url: str,
        file: LargeFile | None = None,
        body: bytes | AsyncIterator[bytes] | None = None,
        more: Mapping[str, str] | None = None,
        expected: tuple[int, ...] = (200,),
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Sends a request whose headers give the size and hash of ``file``.
        Retries transient failures, except for streams."""
        send = partial(self._send, method, url, file, body, more)
        try:
            async with await (
                send() if isinstance(body, AsyncIterator) else _retried(send)
            ) as answer:
                if answer.status not in expected:
                    raise self._refusal(answer, await _code(answer))
                yield answer
        except BadProxy as error:
            raise BucketFailed(str(error)) from error
        except aiohttp.ClientHttpProxyError as error:
            raise BucketUnavailable(f"the proxy in HTTPS_PROXY answers {error.status}") from error
        except (TimeoutError, aiohttp.ClientError) as error:
            raise BucketUnavailable(
                f"the bucket does not answer: {type(error).__name__}"
            ) from error

    async def _send(
        self,
        method: str,
        url: str,
        file: LargeFile | None,
        body: bytes | AsyncIterator[bytes] | None,
        more: Mapping[str, str] | None,
    ) -> aiohttp.ClientResponse:
        headers = {"X-Amz-Content-SHA256": file.sha256 if file else _NOTHING, **(more or {})}
        if file:
            headers["X-Amz-Checksum-SHA256"] = b64encode(bytes.fromhex(file.sha256)).decode()
        credentials = await self._credentials.current()
        request = AWSRequest(method, url, headers)
        SigV4Auth(credentials, "s3", self._region).add_auth(request)
        sent = {**request.headers, "Accept-Encoding": "identity"}
        if file:
            sent["Content-Length"] = str(file.size_bytes)

        if self._session is None:  # the session must be created inside the event loop that uses it
            timeout = aiohttp.ClientTimeout(
                connect=SILENCE_S, sock_connect=CONNECT_S, sock_read=SILENCE_S
            )
            # No limit is needed: ``connections_max`` caps the clients.
            connector = CachingConnector(limit=0)
            self._session = aiohttp.ClientSession(
                connector=connector, timeout=timeout, cookie_jar=aiohttp.DummyCookieJar()
            )
        target = URL(url, encoded=True)
        proxy = proxy_options(url)
        return await self._session.request(
            method, target, data=body, headers=sent, allow_redirects=False, **proxy
        )

    def _refusal(self, answer: aiohttp.ClientResponse, code: str) -> BucketFailed:
        said = f"the bucket answers {answer.status} {code}"
        if answer.status in _TRANSIENT:
            return BucketUnavailable(said)
        if code == "AccessDenied":
            action = "ListBucket" if answer.url.query else f"{answer.method.title()}Object"
            said += f" to s3:{action}"
        advice = self._credentials.advice(code)
        return BucketFailed(f"{said}: {advice}" if advice else said)


async def _retried(send: Callable[[], Awaitable[aiohttp.ClientResponse]]) -> aiohttp.ClientResponse:
    for pause_s in RETRY_PAUSES_S:
        try:
            answer = await send()
        except aiohttp.ClientConnectionError as error:
            if isinstance(error, TimeoutError):  # do not retry, as git-lfs would time out first
                raise
        else:
            if answer.status not in _TRANSIENT:
                return answer
            answer.release()
        await asyncio.sleep(pause_s * random.uniform(0.5, 1.0))
    return await send()


def _first_byte(answer: aiohttp.ClientResponse, offset: int) -> int:
    """Returns the position in the file at which the body begins.
    Raises ``BucketFailed`` if that is after ``offset``."""
    if (stated := answer.headers.get("Content-Range")) is None:
        return offset if answer.status == 206 else 0
    found = re.match(r"bytes[ =]([0-9]{1,19})-", stated)
    if not found or int(found[1]) > offset:
        raise BucketFailed("the bucket sent another range than the requested one")
    return int(found[1])


async def _code(answer: aiohttp.ClientResponse) -> str:
    found = re.search(rb"<Code>(\w{1,64})</Code>", await _text(answer))
    return found[1].decode() if found else answer.reason or ""


async def _text(answer: aiohttp.ClientResponse) -> bytes:
    text = bytearray()
    while len(text) < ANSWER_BYTES_MAX:
        piece = await answer.content.read(PIECE_BYTES)
        if not piece:
            break
        text += piece
    return bytes(text)
