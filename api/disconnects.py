"""Ends a request's work when its client disconnects."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from starlette.requests import ClientDisconnect
from starlette.types import Receive

GRACE_S = 0.25
"""Work may go on for this long after it began, since killing a worker costs more than finishing a
quick job."""


async def until_disconnected(receive: Receive) -> None:
    """Discards what is left of the request's body."""
    while (await receive())["type"] != "http.disconnect":
        pass


@asynccontextmanager
async def while_connected(receive: Receive) -> AsyncIterator[None]:
    """Cancels the block and raises ``ClientDisconnect`` if the client leaves.
    Discards what is left of the request's body."""

    async def watch() -> None:
        await asyncio.sleep(GRACE_S)
        await until_disconnected(receive)
        limit.reschedule(0)

    try:
        async with asyncio.timeout(None) as limit:
            watching = asyncio.create_task(watch())
            try:
                yield
            finally:
                watching.cancel()
    except TimeoutError:
        if limit.expired():
            raise ClientDisconnect from None
        raise
