"""``Tasks`` cancels all tasks of one owner together, and ``offloaded`` moves work on large inputs
off the event loop. Permanent tasks are in ``jobs.py``."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sized
from typing import Any

import structlog

log = structlog.get_logger()
INLINE_MAX = 1000


class Tasks:
    """A group of tasks that are cancelled together.
    Their exceptions are logged, so that no failure goes unnoticed."""

    def __init__(self, **about: object) -> None:
        """``about`` holds extra fields for the log lines."""
        self._running: set[asyncio.Task[Any]] = set()
        self._about = about

    def __len__(self) -> int:
        return len(self._running)

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._ended)
        return task

    async def end(self) -> None:
        """Cancel all tasks, and wait until they have ended."""
        await cancel_all(self._running)

    async def finished(self) -> None:
        """Wait until all tasks have ended."""
        await asyncio.gather(*self._running, return_exceptions=True)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._running.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            log.error("task failed", **self._about, exc_info=error)


async def cancel_all(tasks: Collection[asyncio.Task[Any]]) -> None:
    """Cancels the tasks, and waits until they have ended.
    Their results and exceptions are discarded."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def side_by_side(first: Awaitable[object], second: Coroutine[Any, Any, object]) -> None:
    """Awaits both at once, but fails as if they ran in turn."""
    task = asyncio.create_task(second)
    try:
        await first
        await task
    finally:
        await cancel_all([task])


async def offloaded[T](items: Sized, work: Callable[[], T]) -> T:
    """Runs ``work`` in a thread, or inline if ``items`` is so short that the thread would cost more
    than the work."""
    return work() if len(items) <= INLINE_MAX else await asyncio.to_thread(work)
