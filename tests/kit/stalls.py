"""Real time without the moments in which a busy machine lets the test's process stand still."""

import asyncio
import time

TICK_S = 0.02
STEP_S_MAX = 0.05
"""The most that the time between two ticks counts."""


def ignore_stalls() -> None:
    """From now on the clock of the running loop stops while the loop does. Waiting takes as long as ever.

    For a client and a server, or several nodes, on one loop: they stand still together, so none has kept another waiting.
    """
    loop = asyncio.get_running_loop()
    if "time" in vars(loop):
        return
    last = loop.time(), time.monotonic()

    def now() -> float:
        shown_at, real_at = last
        return shown_at + min(time.monotonic() - real_at, STEP_S_MAX)

    def tick() -> None:
        nonlocal last
        last = now(), time.monotonic()
        loop.call_at(last[0] + TICK_S, tick)  # after a stall right here, call_later would name a time that never comes

    loop.time = now  # type: ignore[method-assign]
    tick()
