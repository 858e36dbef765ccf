"""A timeout for work that may be slow, but should not be stuck."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

OVERDUE_S = 0.2
"""If a timer fires more than this many seconds late, the process was suspended or had no CPU."""


@asynccontextmanager
async def timeout_without_progress(
    timeout_s: float, limit_s: float, progresses: Callable[[], bool]
) -> AsyncIterator[None]:
    """Like ``asyncio.timeout``, but starts again whenever ``progresses`` is true at its end, up to
    ``limit_s`` in all. It also starts again if this process was not running at its end, because the
    awaited result may be waiting to be read."""
    loop = asyncio.get_running_loop()
    limit_at = loop.time() + limit_s
    timer: asyncio.TimerHandle

    def check(due_at: float) -> None:
        nonlocal timer
        now = loop.time()
        if now < limit_at and timeout_s > 0 and (now > due_at + OVERDUE_S or progresses()):
            due_at = min(now + timeout_s, limit_at)
            timer = loop.call_at(due_at, check, due_at)
        else:
            timeout.reschedule(now)

    async with asyncio.timeout(None) as timeout:
        timer = loop.call_later(timeout_s, check, loop.time() + timeout_s)
        try:
            yield
        finally:
            timer.cancel()
