"""Polls with a deadline, for conditions that have no event to wait on.

A condition often inspects files or processes that the product is removing. If one vanishes during
the check, polling goes on.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

import psutil


async def until(
    condition: Callable[[], object], timeout_s: float = 30.0, every_s: float = 0.0005
) -> None:
    """Waits until ``condition`` is true, using the event loop's clock.
    Raises ``TimeoutError`` at the deadline."""
    async with asyncio.timeout(timeout_s):
        while not _check(condition):  # noqa: ASYNC110
            await asyncio.sleep(every_s)


def wait[Value](
    condition: Callable[[], Value | None],
    timeout_s: float = 60.0,
    what: str = "the condition holds",
    pause_s: float = 0.05,
) -> Value:
    """Blocks until ``condition`` returns a true value, and returns that value.
    Fails the test at the deadline."""
    give_up_at = time.monotonic() + timeout_s
    while not (value := _check(condition)):
        assert time.monotonic() < give_up_at, f"not within {timeout_s:g} s: {what}"
        time.sleep(pause_s)
    return value


def _check[Value](condition: Callable[[], Value | None]) -> Value | None:
    with suppress(FileNotFoundError, ProcessLookupError, psutil.NoSuchProcess):
        return condition()
    return None
