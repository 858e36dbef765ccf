"""Resolves host names for a node's connections, from ``address_cache.py``.

Every new connection starts a lookup, but tries the last good addresses meanwhile. If they fail or
hang and the lookup finds others, it starts again with those. So a new address is found about as
soon as DNS has it, and slow DNS delays only the first connection to a name.

A hint (``peers/pod_addresses.py``) takes the place of DNS. TLS still checks the host name or key.
"""

import asyncio
import socket
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, override

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection
from yarl import URL

from node.common.net.address_cache import AddressCache, is_address
from node.common.net.lookups import Addresses, Lookups
from node.common.net.tls import shared_context

Hints = Mapping[str, Addresses]
"""IP addresses by host name."""

PATIENCE_S = 0.25
"""How long healthy DNS may take. It is also how long an outdated address may take to connect."""

ADDRESSES = AddressCache(Lookups())
"""The addresses of this process's peers, brokers, bucket, issuers and proxies."""
_OTHER_LOOKUPS = Lookups()


async def addresses_of(host: str, *, patient: bool = False) -> Addresses:
    """Returns the last good addresses. Only if there are none, it waits for DNS, and may raise
    ``OSError``. If ``patient``, it gives a new lookup ``PATIENCE_S``."""
    if is_address(host):
        return (host,)
    lookup = ADDRESSES.refresh(host)
    # A copy of a data directory should find its own cluster, and not the original's.
    if patient or ADDRESSES.is_restored(host):
        await _wait_briefly(host, lookup)
    return ADDRESSES.known(host) or await _result_of(lookup)


def refresh(url: URL) -> None:
    """Looks the URL's host up again, in the background."""
    if url.raw_host and not is_address(url.raw_host):
        ADDRESSES.refresh(url.raw_host)


class _Connector(aiohttp.TCPConnector):
    """Checks certificates as ``tls.py`` says, where aiohttp would use Python's defaults."""

    @override
    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **kwargs: Any) -> Connection:
        has_tls_proxy = req.proxy is not None and req.proxy.scheme == "https"
        needs_default = has_tls_proxy or (req.is_ssl() and req.ssl is True)
        if needs_default and self._ssl is True:
            self._ssl = await asyncio.to_thread(shared_context)
        return await super().connect(req, *args, **kwargs)


class UncachedConnector(_Connector):
    """Looks names up with ``UncachedResolver``."""

    def __init__(self, **options: Any) -> None:
        super().__init__(resolver=UncachedResolver(), **options)


class CachingConnector(_Connector):
    """Connects to the last good addresses, or to the hinted ones."""

    def __init__(self, hints: Hints | None = None, **options: Any) -> None:
        self._hints: Hints = {} if hints is None else hints
        super().__init__(use_dns_cache=False, resolver=_CachingResolver(self._hints), **options)

    def addresses(self, host: str) -> Addresses:
        """Returns where a new connection would go, or nothing if that is not known."""
        known = ADDRESSES.known(host)  # this keeps them fresh for the time after a hint
        return self._hints.get(host) or known

    @override
    async def _create_connection(
        self, req: aiohttp.ClientRequest, *args: Any, **kwargs: Any
    ) -> ResponseHandler:
        host = (req.proxy or req.url).raw_host or ""
        if is_address(host):
            return await super()._create_connection(req, *args, **kwargs)
        tried = set(self.addresses(host))
        lookup = ADDRESSES.refresh(host)
        # The finished lookup keeps its callback, which must not keep this task.
        connecting: asyncio.Timeout | None = None

        def has_moved() -> bool:
            return bool(tried) and tried != set(self.addresses(host))

        def on_looked_up() -> None:
            if connecting and has_moved():
                connecting.reschedule(asyncio.get_running_loop().time() + PATIENCE_S)

        try:
            async with asyncio.timeout(None) as deadline:
                connecting = deadline
                _call_when_done(lookup, on_looked_up)
                try:
                    return await super()._create_connection(req, *args, **kwargs)
                finally:
                    connecting = None
        except aiohttp.ClientConnectorError, TimeoutError:
            await _wait_briefly(host, lookup)
            if not (deadline.expired() or has_moved()):
                raise
        return await super()._create_connection(req, *args, **kwargs)


class UncachedResolver(AbstractResolver):
    """Always asks DNS, for servers that nothing but their address may identify.
    Their names do not use the threads that look up the peers."""

    @override
    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=family_of(address),
                proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address in await self._addresses(host)
        ]

    @override
    async def close(self) -> None:
        """Has nothing to release."""

    async def _addresses(self, host: str) -> Addresses:
        return await _result_of(_OTHER_LOOKUPS.start(host))


class _CachingResolver(UncachedResolver):
    def __init__(self, hints: Hints) -> None:
        self._hints = hints

    async def _addresses(self, host: str) -> Addresses:
        return self._hints.get(host) or await addresses_of(host)


def family_of(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


async def _wait_briefly(host: str, lookup: Future[Addresses]) -> None:
    """Waits until the lookup has ended, or has run for ``PATIENCE_S``."""
    with suppress(OSError):
        async with asyncio.timeout(PATIENCE_S - ADDRESSES.running_s(host)):
            await _result_of(lookup)


async def _result_of(lookup: Future[Addresses]) -> Addresses:
    ended = asyncio.Event()
    _call_when_done(lookup, ended.set)
    await ended.wait()
    return lookup.result()


def _call_when_done(lookup: Future[Addresses], callback: Callable[[], None]) -> None:
    loop = asyncio.get_running_loop()

    def on_done(_: object) -> None:
        with suppress(RuntimeError):  # the lookup has outlasted the event loop
            loop.call_soon_threadsafe(callback)

    lookup.add_done_callback(on_done)
