"""A timeout for work that may be slow, but should not be stuck."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager


@asynccontextmanager
async def timeout_without_progress(timeout_s: float, limit_s: float, progresses: Callable[[], bool]) -> AsyncIterator[None]:
    """Like ``asyncio.timeout``, but starts again whenever ``progresses`` is true at its end, up to ``limit_s`` in all."""
    loop = asyncio.get_running_loop()
    limit_at = loop.time() + limit_s

    def check() -> None:
        nonlocal timer
        if (left_s := limit_at - loop.time()) > 0 and timeout_s > 0 and progresses():
            timer = loop.call_later(min(timeout_s, left_s), check)
        else:
            timeout.reschedule(loop.time())

    async with asyncio.timeout(None) as timeout:
        timer = loop.call_later(timeout_s, check)
        try:
            yield
        finally:
            timer.cancel()
