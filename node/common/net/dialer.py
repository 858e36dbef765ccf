"""Makes a node's pools of HTTP connections, and keeps them from reusing a doubtful connection.

Whatever has ended one connection to a server has probably ended the idle ones too. So a doubt
applies to all pools of one ``Dialer``, and their next requests open new connections.

A connection is also retired if its server's name has moved to other addresses. The old address may
still answer, but a node's identity belongs to the process at its URL (I9).
"""

import asyncio
import math
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, override
from weakref import WeakKeyDictionary

import aiohttp
from aiohttp.connector import Connection
from cachetools import FIFOCache
from yarl import URL

from node.common.net.bulk.client import BulkConnector
from node.common.net.bulk.piece_size import BYTES_MAX
from node.common.net.connection_watch import FIRST_S, ConnectionWatch
from node.common.net.resolver import CachingConnector, Hints, refresh

SERVERS_MAX = 4096
"""How many servers' doubts are remembered."""

_watch: ContextVar[ConnectionWatch | None] = ContextVar("watch", default=None)


class Dialer:
    def __init__(self, hints: Hints | None = None, first_s: float = FIRST_S) -> None:
        self.first_s = first_s
        """The value of ``ConnectionWatch.first_s`` for a request that can be repeated."""
        self.hints = hints
        self._doubted_at: FIFOCache[tuple[str | None, int | None], float]
        self._doubted_at = FIFOCache(SERVERS_MAX)

    def pool(
        self,
        *,
        limit: int,
        idle_s: float | None,
        bulk: bool = False,
        piece_bytes_max: int = BYTES_MAX,
    ) -> aiohttp.TCPConnector:
        """A ``limit`` of 0 means none. Without ``idle_s``, no connection is reused.
        With ``bulk``, large bodies move in transfer threads."""
        if not bulk:
            return _Pool(self, limit, idle_s)
        pool = _BulkPool(self, limit, idle_s)
        pool.piece_bytes_max = piece_bytes_max
        return pool

    def doubt(self, url: URL, idle_since: float | None = None) -> None:
        """Retires the server's idle connections, or those that have been idle since that time.
        Also looks its name up again."""
        refresh(url)
        at = asyncio.get_running_loop().time() if idle_since is None else idle_since
        self._doubted_at[url.raw_host, url.port] = max(at, self.doubted_at(url))

    def doubted_at(self, url: URL) -> float:
        return self._doubted_at.get((url.raw_host, url.port), -math.inf)


@contextmanager
def watched_by(watch: ConnectionWatch) -> Iterator[None]:
    """A connection that this task takes from a pool within the block is watched until its
    release."""
    token = _watch.set(watch)
    try:
        yield
    finally:
        _watch.reset(token)


class _Pool(CachingConnector):
    def __init__(self, dialer: Dialer, limit: int, idle_s: float | None) -> None:
        super().__init__(
            dialer.hints, limit=limit, force_close=idle_s is None, keepalive_timeout=idle_s
        )
        self._dialer = dialer
        self._released_at: WeakKeyDictionary[object, float] = WeakKeyDictionary()

    @override
    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **kwargs: Any) -> Connection:
        while True:
            connection = await super().connect(req, *args, **kwargs)
            if self._is_usable(connection, req.url):
                break
            if connection.transport is not None:
                connection.transport.abort()  # TLS would wait for the other side to close
            connection.close()

        connection.add_callback(partial(self._on_released, connection.protocol))
        watch = _watch.get()
        if watch is not None and connection.transport is not None:
            watch.start(connection.transport, partial(self._dialer.doubt, req.url))
            connection.add_callback(watch.stop)
        return connection

    def _is_usable(self, connection: Connection, url: URL) -> bool:
        idle_since = self._released_at.get(connection.protocol)
        if idle_since is None:  # it is new
            return True
        if idle_since <= self._dialer.doubted_at(url):
            return False
        addresses = self.addresses(url.raw_host or "")
        remote = connection.transport and connection.transport.get_extra_info("peername")
        return not (addresses and remote) or any(
            each.partition("%")[0] == remote[0] for each in addresses
        )

    def _on_released(self, protocol: object) -> None:
        self._released_at[protocol] = asyncio.get_running_loop().time()


class _BulkPool(_Pool, BulkConnector):
    pass
