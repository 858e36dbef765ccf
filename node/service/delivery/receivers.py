"""HTTP to the receivers of webhooks. It follows no redirect and keeps no cookie.

An event goes through the environment's proxy, if one applies. Its target is one of
``hook_targets``. That setting lists origins, not resolved addresses, so it means the same if the
proxy resolves the name.

Only the status and ``Retry-After`` of a response are used. aiohttp's errors quote the URL and the
response, so their texts are never passed on.
"""

import asyncio
from collections.abc import Mapping

import aiohttp
import urllib3
from yarl import URL

from node.common.net.proxies import BadProxy, proxy_options
from node.common.net.resolver import UncachedConnector
from node.common.ports.hooks import RETRY_AFTER_S_MAX
from node.common.ports.reception import Reception

ANSWER_S = 10.0
"""The time for one attempt."""

_ALLOW = "the proxy must reach and allow the receiver, or NO_PROXY must list it"


class HttpReceivers:
    """Implements ``ports.Receivers``, with a new connection for each event."""

    def __init__(self, answer_s: float = ANSWER_S) -> None:
        self._answer_s = answer_s
        self._session: aiohttp.ClientSession | None = None

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        try:
            proxy = proxy_options(url, plain=True)
        except BadProxy as error:
            return Reception(0, str(error))
        except ValueError as error:  # the URL's host looks like an IPv6 address, but is none
            return self._failure(error, proxied=False)

        is_relayed = bool(proxy) and url.startswith("http:")
        if is_relayed:
            headers = {**headers, **proxy.get("proxy_headers", {})}
        try:
            target = URL(url, encoded=True)
            async with (
                asyncio.timeout(self._answer_s),
                self._opened().post(
                    target, data=body, headers=headers, allow_redirects=False, **proxy
                ) as answer,
            ):
                summary = _summary(answer.status, is_relayed=is_relayed)
                return Reception(answer.status, summary, retry_after_s(answer.headers))
        except (aiohttp.ClientError, OSError, ValueError) as error:
            return self._failure(error, proxied=bool(proxy))

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    def _opened(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=UncachedConnector(force_close=True),
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={
                    "Content-Type": "application/json",
                    "User-Agent": "gitquorum",
                    "Accept-Encoding": "identity",
                },
                auto_decompress=False,
                trust_env=False,
            )
        return self._session

    def _failure(self, error: Exception, *, proxied: bool) -> Reception:
        reason = failure_of(error, "receiver", self._answer_s, proxied=proxied)
        return Reception(0, f"{reason}; {_ALLOW}" if proxied else reason)


def _summary(status: int, *, is_relayed: bool) -> str:
    """``is_relayed`` means that a proxy has passed the request on without a tunnel, so that its
    errors look like the receiver's."""
    if is_relayed and (status in (403, 407) or status >= 500):
        return f"the receiver or the proxy answered {status}; {_ALLOW}"
    if 300 <= status < 400:
        return f"the receiver answered {status}, and redirects are not followed"
    return f"the receiver answered {status}"


def failure_of(error: Exception, host: str, waited_s: float, *, proxied: bool) -> str:
    """Says why a request got no response. ``host`` is the word for the other side."""
    match error:
        case TimeoutError():
            return f"the {host} did not answer within {waited_s:g} s"
        case aiohttp.ClientHttpProxyError():
            return f"the tunnel was refused with {error.status}"
        case aiohttp.ClientProxyConnectionError():
            return "the connection to the proxy failed"
        case aiohttp.ClientConnectorCertificateError():
            return (
                f"the {host}'s certificate is not trusted; "
                "set SSL_CERT_FILE on the nodes to trust its CA"
            )
        case aiohttp.ClientSSLError():
            return f"TLS with the {host} failed"
        case aiohttp.ClientConnectorDNSError() if proxied:
            return "the proxy's host name cannot be resolved"
        case aiohttp.ClientConnectorDNSError():
            return f"the {host}'s host name cannot be resolved"
        case aiohttp.ClientConnectorError() | ValueError():
            return f"the connection to the {host} failed"
    return f"the {host} did not send an HTTP response"


def retry_after_s(headers: Mapping[str, str]) -> float:
    """Returns the pause that ``Retry-After`` asks for, or 0 if the header is missing or invalid."""
    retry = urllib3.Retry(retry_after_max=int(RETRY_AFTER_S_MAX))
    try:
        return retry.parse_retry_after(headers.get("Retry-After", "0"))
    except urllib3.exceptions.InvalidHeader, ValueError, OverflowError:
        return 0.0
