"""Sends requests to one bucket. botocore builds, signs and parses them, and aiohttp carries them.

``stream`` is for a caller whose own client is waiting and will retry. ``call`` holds both bodies in
memory, so it can also repeat a request that timed out or whose answer broke off.
"""

import asyncio
import random
import re
import ssl
from base64 import b64encode
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from hashlib import md5, sha256
from typing import Any

import aiohttp
from botocore.auth import SigV4Auth  # type: ignore[import-untyped]
from botocore.awsrequest import AWSRequest  # type: ignore[import-untyped]
from yarl import URL

from node.common.net.proxies import BadProxy, proxy_options
from node.common.net.tls import shared_context
from node.common.ports.errors import BucketFailed, BucketUnavailable, DeliveryFailed
from node.storage.s3.connections import BucketConnector, while_progressing
from node.storage.s3.credentials import BucketCredentials
from node.storage.s3.operations import BucketAddress, Fields, Operations
from node.storage.s3.refusals import TRANSIENT_STATUSES, Refusal

CONNECT_S = 5.0
SILENCE_S = 25.0
"""The timeout for a silent connection. It must be shorter than git-lfs's timeout of 30 s."""
ANSWER_BYTES_MAX = 8 * 1024**2
PIECE_BYTES = 256 * 1024

_NOTHING = sha256().hexdigest()

Body = bytes | AsyncIterator[bytes] | None
OnFailure = Callable[[BucketUnavailable], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Retries:
    pauses_s: Sequence[float]
    """The pause before each repeat."""
    outage_s: float = 0.0
    """``call`` goes on with the last pause until it has waited this long. It does so only if the
    server has ever answered, so that a wrong address is reported soon."""
    report: Callable[[str], None] = lambda line: None


@dataclass(frozen=True, slots=True)
class Listed:
    key: str
    size_bytes: int
    modified_at: float
    """In seconds since 1970, by the bucket's clock."""


class S3Client:
    """Connects on first use, and ``close`` disconnects it. Methods raise ``BucketFailed``."""

    def __init__(
        self, address: BucketAddress, credentials: BucketCredentials, retries: Retries
    ) -> None:
        self._address = address
        self._operations = Operations(address)
        self._credentials = credentials
        self._retries = retries
        self._has_answered = False
        self._session: aiohttp.ClientSession | None = None

    @asynccontextmanager
    async def stream(
        self,
        operation: str,
        body: Body = None,
        *,
        body_sha256: str = _NOTHING,
        expected: tuple[int, ...] = (200,),
        **parameters: Any,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yields the unread answer. Retries transient failures, unless the body is an iterator."""
        request = self._operations.request(operation, parameters)
        request.headers["X-Amz-Content-SHA256"] = body_sha256
        send = partial(self._send, request, body, SILENCE_S)
        with _network_errors():
            sending = send() if isinstance(body, AsyncIterator) else self._retried(send)
            async with await sending as answer:
                if answer.status not in expected:
                    refusal = await self.refusal(operation, answer)
                    raise refusal.brief()
                yield answer

    async def _retried(
        self, send: Callable[[], Awaitable[aiohttp.ClientResponse]]
    ) -> aiohttp.ClientResponse:
        for pause_s in self._retries.pauses_s:
            try:
                answer = await send()
            except aiohttp.ClientConnectionError as error:
                if isinstance(error, TimeoutError):  # the caller's client would time out first
                    raise
            else:
                if answer.status not in TRANSIENT_STATUSES:
                    return answer
                answer.release()
            await asyncio.sleep(_jittered(pause_s))
        return await send()

    async def call(
        self,
        operation: str,
        *,
        retry: bool = True,
        on_failure: OnFailure | None = None,
        **parameters: Any,
    ) -> Fields:
        """Returns the operation's result. The request may have taken effect more than once.
        ``on_failure`` sees each transient error, and may end the retries by raising."""
        request = self._operations.request(operation, parameters)
        request.headers["X-Amz-Content-SHA256"] = "UNSIGNED-PAYLOAD" if request.data else _NOTHING
        if request.data or request.method == "PUT":
            # All stores check this header, and Object Lock requires it.
            checksum = await asyncio.to_thread(md5, request.data, usedforsecurity=False)
            request.headers["Content-MD5"] = b64encode(checksum.digest()).decode()
            request.headers["Content-Length"] = str(len(request.data))
        once = partial(self._call_once, operation, parameters.get("Key", ""), request)
        return await (self._repeated(once, on_failure) if retry else once(SILENCE_S))

    async def _repeated(
        self, once: Callable[[float], Awaitable[Fields]], on_failure: OnFailure | None
    ) -> Fields:
        retries = self._retries
        pauses_s = list(retries.pauses_s)
        silence_s = SILENCE_S
        waited_s = 0.0
        while True:
            try:
                return await once(silence_s)
            except BucketUnavailable as error:
                if isinstance(error.__cause__, aiohttp.ClientConnectorCertificateError):
                    raise
                if on_failure:
                    await on_failure(error)
                if retries.outage_s and self._has_answered:
                    # aiohttp's subclass means that no connection was made.
                    if type(error.__cause__) is TimeoutError:
                        waited_s += silence_s
                        silence_s *= 2  # a proxy's buffer can hide the progress of a slow link
                    if waited_s >= retries.outage_s:
                        raise
                elif not pauses_s:
                    raise
                pause_s = _jittered(pauses_s.pop(0) if pauses_s else retries.pauses_s[-1])
                retries.report(f"trying again in {pause_s:.1f} s: {error}")
            await asyncio.sleep(pause_s)
            waited_s += pause_s

    async def _call_once(
        self, operation: str, key: str, request: AWSRequest, silence_s: float
    ) -> Fields:
        with _network_errors():
            async with while_progressing(silence_s) as on_progress:
                body = _pieces(request.data, on_progress) if request.data else None
                async with await self._send(request, body, None) as answer:
                    content = await _content(answer, on_progress)
        has_failed = answer.status >= 300
        if request.method == "POST":
            # S3 sends 200 and then spaces while it works, and may still end with an error.
            content = content.strip()
            has_failed = has_failed or not content or b"<Error" in content
        if has_failed:
            raise self._refusal(operation, answer, content).detailed(key)
        if operation == "ListObjectsV2" and b"ListBucketResult" not in content:
            raise BucketFailed("cannot parse the bucket listing: it is another document")
        return self._operations.result(operation, answer.headers, content)

    async def pages(self, prefix: str) -> AsyncGenerator[list[Listed]]:
        """Yields the objects whose keys have this prefix. Any page may be empty."""
        parameters: Fields = {"Prefix": prefix}
        while True:
            page = await self.call("ListObjectsV2", **parameters)
            following = page.get("NextContinuationToken")
            if page.get("IsTruncated") and not following:
                raise BucketFailed("the bucket listing is truncated, and names no next page")
            yield [_listed(entry) for entry in page.get("Contents", ())]
            if not following:
                return
            if following == parameters.get("ContinuationToken"):
                raise BucketFailed("the bucket listing repeats a page")
            parameters["ContinuationToken"] = following

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def refusal(self, operation: str, answer: aiohttp.ClientResponse) -> Refusal:
        """Reads the error in an answer of ``stream``."""
        return self._refusal(operation, answer, await _content(answer))

    def _refusal(self, operation: str, answer: aiohttp.ClientResponse, content: bytes) -> Refusal:
        code, message = self._operations.error(content)
        advice = self._credentials.advice(code)
        region = answer.headers.get("X-Amz-Bucket-Region", "")
        if region != self._address.region and re.fullmatch("[a-z0-9-]{1,64}", region):
            advice = f"it is in the region {region}"
        return Refusal(operation, answer.status, code or answer.reason or "", message, advice)

    async def _send(
        self, request: AWSRequest, body: Body, silence_s: float | None
    ) -> aiohttp.ClientResponse:
        # A proxy may replace Content-Length, so it is not signed.
        headers = dict(request.headers)
        signed = AWSRequest(request.method, request.url, headers)
        del signed.headers["Content-Length"]
        SigV4Auth(await self._credentials.current(), "s3", self._address.region).add_auth(signed)

        if self._session is None:  # the session must be created inside the event loop that uses it
            # No limit is needed, because the callers bound their requests.
            connector = BucketConnector(limit=0, ssl=_trusting(self._address.ca))
            self._session = aiohttp.ClientSession(
                connector=connector, cookie_jar=aiohttp.DummyCookieJar()
            )
        answer = await self._session.request(
            request.method,
            URL(request.url, encoded=True),
            data=body,
            headers={**headers, **signed.headers, "Accept-Encoding": "identity"},
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(
                connect=silence_s, sock_connect=CONNECT_S, sock_read=silence_s
            ),
            **proxy_options(request.url),
        )
        self._has_answered = True
        return answer


@contextmanager
def _network_errors() -> Iterator[None]:
    try:
        yield
    except BadProxy as error:
        raise BucketFailed(str(error)) from error
    except aiohttp.ClientHttpProxyError as error:
        raise BucketUnavailable(f"the proxy in HTTPS_PROXY answers {error.status}") from error
    except aiohttp.ClientConnectorCertificateError as error:
        cause = getattr(error.certificate_error, "verify_message", "it is invalid")
        raise BucketUnavailable(
            f"the bucket's certificate is not accepted: {cause}; "
            "for a private CA, name its certificate in SSL_CERT_FILE"
        ) from error
    except (TimeoutError, aiohttp.ClientError) as error:
        raise BucketUnavailable(f"the bucket does not answer: {type(error).__name__}") from error


def _trusting(ca: str) -> ssl.SSLContext | bool:
    if not ca:
        return True
    try:
        return shared_context(ca)
    except ssl.SSLError as error:
        raise BucketFailed("a certificate in SSL_CERT_FILE is damaged") from error


def _listed(entry: Fields) -> Listed:
    try:
        modified_at = datetime.fromisoformat(entry["LastModified"]).timestamp()
        return Listed(entry["Key"], entry["Size"], modified_at)
    except (KeyError, ValueError) as error:
        raise BucketFailed(f"cannot parse the bucket listing: {error!r}") from error


async def _pieces(content: bytes, on_progress: Callable[[], None]) -> AsyncIterator[bytes]:
    for start in range(0, len(content), PIECE_BYTES):
        yield content[start : start + PIECE_BYTES]
        on_progress()


async def _content(
    answer: aiohttp.ClientResponse, on_progress: Callable[[], None] = lambda: None
) -> bytes:
    content = bytearray()
    while len(content) <= ANSWER_BYTES_MAX:
        try:
            piece = await answer.content.read(PIECE_BYTES)
        except aiohttp.ClientPayloadError as error:
            received_bytes = answer.content.total_bytes
            said = f"the bucket breaks off its answer after {received_bytes:,} bytes"
            raise DeliveryFailed(said, received_bytes) from error
        if not piece:
            break
        content += piece
        on_progress()
    return bytes(content)


def _jittered(pause_s: float) -> float:
    return pause_s * random.uniform(0.5, 1.0)
