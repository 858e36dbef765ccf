"""Connects to a bucket, and tells a slow transfer from one that has stopped.

aiohttp cannot tell them apart. It has no timeout for a server that stops reading, and it expects
the answer as soon as the kernel has the body, which a slow link may take minutes to deliver.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from math import inf
from typing import Any, override

from aiohttp.connector import Connection

from node.common.net.connection_watch import ConnectionWatch
from node.common.net.resolver import CachingConnector

_watch: ContextVar[ConnectionWatch | None] = ContextVar("watch", default=None)


@asynccontextmanager
async def while_progressing(silence_s: float) -> AsyncIterator[Callable[[], None]]:
    """Raises ``TimeoutError`` if the enclosed request moves no data for ``silence_s``. Only Linux
    tells what was delivered, so the caller also reports progress, through the yielded function."""
    loop = asyncio.get_running_loop()

    def on_progress() -> None:
        with suppress(RuntimeError):  # the request has ended
            deadline.reschedule(loop.time() + silence_s)

    token = _watch.set(ConnectionWatch(inf, inf, on_progress))
    try:
        async with asyncio.timeout(silence_s) as deadline:
            yield on_progress
    finally:
        _watch.reset(token)


class BucketConnector(CachingConnector):
    """Aborts a connection that is given up with unsent bytes. To close it would wait for as long as
    the bucket does not read them."""

    @override
    async def connect(self, *args: Any, **kwargs: Any) -> Connection:
        connection = await super().connect(*args, **kwargs)
        transport = connection.transport

        def abort_if_stalled() -> None:
            if transport and not transport.is_closing() and transport.get_write_buffer_size():
                transport.abort()

        watch = _watch.get()
        if watch and transport:
            watch.start(transport, on_lost=lambda: None)
            connection.add_callback(watch.stop)
        connection.add_callback(abort_if_stalled)
        return connection
