"""Moves work on large inputs off the event loop."""

import asyncio
from collections.abc import Callable, Sized
from typing import TypeVar

INLINE_MAX = 1000

T = TypeVar("T")


async def offloaded(items: Sized, work: Callable[[], T]) -> T:
    """Runs ``work`` in a thread, or inline if ``items`` is so short that the thread would cost more than the work."""
    return work() if len(items) <= INLINE_MAX else await asyncio.to_thread(work)
