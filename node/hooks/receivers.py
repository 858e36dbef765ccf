"""HTTP to the receivers of webhooks. It follows no redirect and keeps no cookie.

An event goes through the environment's proxy, if one applies. If that fails, it is sent directly:
the variables may be meant for an issuer or a bucket, and name a proxy that cannot reach internal
receivers. Either way the target is one of ``hook_targets``. That setting lists origins, not
resolved addresses, so it means the same if the proxy resolves the name.

A proxy that refuses the target has not failed. It enforces a policy, so the event is not sent
directly.

Only the status and ``Retry-After`` of a response are used. aiohttp's errors quote the URL and the
response, so their texts are never passed on.
"""

import asyncio
import time
from collections.abc import Mapping
from email.utils import mktime_tz, parsedate_tz

import aiohttp
import structlog
from yarl import URL

from node.access.hooks.hooks import split_url
from node.net.proxies import BadProxy, ProxyOptions, proxy_options
from node.net.resolver import UncachedConnector
from node.ports.hooks import RETRY_AFTER_S_MAX, Reception

ANSWER_S = 10.0
"""The time for one attempt.
The direct attempt that follows a proxy's failure gets as much again."""

_ALLOW = "the proxy must allow the receiver, or NO_PROXY must list it"

log = structlog.get_logger(__name__)


class HttpReceivers:
    """Implements ``ports.Receivers``, with a new connection for each event."""

    def __init__(self, answer_s: float = ANSWER_S) -> None:
        self._answer_s = answer_s
        self._session: aiohttp.ClientSession | None = None
        self._bypassed: set[str] = set()
        """The targets for which a failure of the proxy has been logged.
        ``hook_targets`` bounds their number."""

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        try:
            proxy = proxy_options(url, plain=True)
        except BadProxy as error:
            first = Reception(0, str(error))
        except ValueError as error:  # the URL's host looks like an IPv6 address, but is none
            return Reception(0, self._reason(error, proxied=False))
        else:
            try:
                first = await self._send(url, headers, body, proxy)
            except _TunnelForbidden as error:
                return Reception(0, f"the proxy refused the tunnel with {error.status}; {_ALLOW}")
            if proxy and url.startswith("http:") and first.status == 403:
                return Reception(
                    403, f"the receiver or the proxy answered 403; {_ALLOW}", first.retry_after_s
                )
            if not proxy or not _may_be_the_proxys(first, url):
                return first

        direct = await self._send(url, headers, body, {})
        if not direct.status:
            return Reception(
                first.status, f"through the proxy, {first.summary}; without it, {direct.summary}"
            )
        if direct.ok:
            target = split_url(url)[0]
            if target not in self._bypassed:
                self._bypassed.add(target)
                log.warning("hook proxy bypassed", target=target, reason=first.summary)
        return direct

    async def _send(
        self, url: str, headers: Mapping[str, str], body: bytes, proxy: ProxyOptions
    ) -> Reception:
        if url.startswith("http:"):
            headers = {**headers, **proxy.get("proxy_headers", {})}
        try:
            target = URL(url, encoded=True)
            async with (
                asyncio.timeout(self._answer_s),
                self._opened().post(
                    target, data=body, headers=headers, allow_redirects=False, **proxy
                ) as answer,
            ):
                redirect = ", and redirects are not followed" if 300 <= answer.status < 400 else ""
                return Reception(
                    answer.status,
                    f"the receiver answered {answer.status}{redirect}",
                    retry_after_s(answer.headers),
                )
        except aiohttp.ClientHttpProxyError as error:
            if not _is_proxy_failure(error.status):
                raise _TunnelForbidden(error.status) from None
            return Reception(0, self._reason(error, proxied=bool(proxy)))
        except (aiohttp.ClientError, OSError, ValueError) as error:
            return Reception(0, self._reason(error, proxied=bool(proxy)))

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

    def _reason(self, error: Exception, *, proxied: bool) -> str:
        return failure_of(error, "receiver", self._answer_s, proxied=proxied)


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


class _TunnelForbidden(Exception):
    """The proxy works, but does not allow a connection to the receiver."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status


def _is_proxy_failure(status: int) -> bool:
    """Whether a proxy's status says that it lacks a valid password or cannot reach the target,
    which forbids no target."""
    return status == 407 or status >= 500


def _may_be_the_proxys(reception: Reception, url: str) -> bool:
    """Whether the proxy may have caused a failure.
    Without a tunnel, its errors look like the receiver's."""
    failed = _is_proxy_failure(reception.status)
    return not reception.status or (
        url.startswith("http:") and failed and not reception.retry_after_s
    )


def retry_after_s(headers: Mapping[str, str]) -> float:
    """Parses ``Retry-After`` (RFC 9110, 10.2.3) as seconds, or as a date on the receiver's clock.
    Returns 0 if unusable."""
    value = headers.get("Retry-After", "").strip()
    if value.isascii() and value.isdigit():
        seconds = float(value)
    else:
        seconds = _timestamp(value) - (_timestamp(headers.get("Date", "")) or time.time())
    return min(max(seconds, 0.0), RETRY_AFTER_S_MAX)


def _timestamp(date: str) -> float:
    try:
        parsed = parsedate_tz(date)
        return float(mktime_tz(parsed)) if parsed else 0.0
    except (ValueError, OverflowError, IndexError):
        return 0.0
