"""Background tasks: ``Supervisor`` restarts failed tasks, and ``Tasks`` cancels all tasks of one
owner together.

An unsupervised task dies silently at its first unexpected exception, and its work (such as failure
detection or the scrub) stops until the node restarts. ``Supervisor`` restarts the task after a
pause, logs the traceback (rate-limited), and reports the task in /health for as long as it fails.
``offloaded`` moves work on large inputs off the event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sized
from dataclasses import dataclass
from typing import Any

import structlog

from node.common.ports.system import Clock

PAUSE_S = 1.0
"""Pause before a failed task is started again."""
LOG_EVERY_S = 60.0
"""The minimum interval between two logged tracebacks of a task.
Failures in between are still counted."""
SHOWN_S = 60.0
"""/health shows a failure for this long, so a recurring failure stays visible."""

log = structlog.get_logger()
INLINE_MAX = 1000


@dataclass(slots=True)
class _Fault:
    at: float
    logged_at: float
    count: int
    text: str


class Supervisor:
    """Runs a node's permanent tasks, and tracks their recent failures."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._faults: dict[str, _Fault] = {}

    @property
    def problem(self) -> str:
        """Describes the most recent task failure for /health.
        It is empty if no task has failed recently."""
        now = self._clock.now()
        fresh = {what: fault for what, fault in self._faults.items() if now - fault.at < SHOWN_S}
        if not fresh:
            return ""
        what, fault = max(fresh.items(), key=lambda item: item[1].at)
        return (
            f"internal error in {what}, {fault.count} times since the start, see this node's log: "
            f"{fault.text}"
        )

    async def run(self, what: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Runs ``work`` until it returns or is cancelled, and restarts it after an exception."""
        while True:
            try:
                await work()
            except Exception as error:
                self._note(what, error)
            else:
                return
            await asyncio.sleep(PAUSE_S)

    def _note(self, what: str, error: Exception) -> None:
        now = self._clock.now()
        fault = self._faults.setdefault(what, _Fault(now, now - LOG_EVERY_S, 0, ""))
        fault.text = repr(error)[:300]
        fault.at = now
        fault.count += 1
        if now - fault.logged_at >= LOG_EVERY_S:
            fault.logged_at = now
            log.error(
                "task failed", task=what, times=fault.count, again_in_s=PAUSE_S, exc_info=error
            )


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
