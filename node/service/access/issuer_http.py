"""HTTP to issuers. A request follows no redirect, and its response has a limited size."""

from collections.abc import Mapping

import aiohttp
import msgspec

from node.common.net.proxies import proxy_options
from node.common.net.resolver import CachingConnector
from node.config.urls import is_protected

ANSWER_BYTES_MAX = 1024 * 1024
"""This is enough for the IDs of more than 20,000 groups."""


class BadAnswer(Exception):
    """An issuer's answer cannot be used."""


FAILURES = (BadAnswer, aiohttp.ClientError, OSError, ValueError)
"""The errors that a request may raise. ``TimeoutError`` is an ``OSError``."""


def reason_of(error: Exception) -> str:
    return str(error) or "no answer in time"


def client_session() -> aiohttp.ClientSession:
    """Returns a session without decompression, because a small response could expand into a large
    one."""
    return aiohttp.ClientSession(
        connector=CachingConnector(), auto_decompress=False, headers={"Accept-Encoding": "identity"}
    )


async def read(
    session: aiohttp.ClientSession,
    url: str,
    headers: Mapping[str, str] | None = None,
    body: str | None = None,
    statuses: tuple[int, ...] = (200,),
) -> bytes:
    """Sends a GET, or a POST of ``body``.
    Returns the response's body if its status is one of ``statuses``."""
    if not is_protected(url):
        raise BadAnswer(f"{url} does not begin with https://")
    method = "POST" if body else "GET"
    proxy = proxy_options(url)
    async with session.request(
        method, url, headers=headers, data=body, allow_redirects=False, **proxy
    ) as response:
        if response.status not in statuses:
            raise BadAnswer(f"{url} answered {response.status}")
        answer = bytearray()
        async for piece in response.content.iter_any():
            answer += piece
            if len(answer) > ANSWER_BYTES_MAX:
                raise BadAnswer(f"the response from {url} has more than {ANSWER_BYTES_MAX} bytes")
    return bytes(answer)


def decoded[T](url: str, answer: bytes, kind: type[T]) -> T:
    """Decodes the JSON that ``url`` has returned."""
    try:
        return msgspec.json.decode(answer, type=kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise BadAnswer(f"{url}: {error}") from error
