"""An event loop clock that does not advance while the test's process is stalled on a busy
machine."""

import asyncio
import time

TICK_S = 0.02
STEP_S_MAX = 0.05
"""The maximum time by which the loop's clock advances between two ticks."""


def ignore_stalls() -> None:
    """Makes the running loop's clock stop whenever the loop stalls. Ordinary waits are unaffected.

    Use this when a client and a server, or several nodes, share one loop: they stall together, so
    none should time out.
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
        # After a stall here, call_later would schedule an unreachable time.
        loop.call_at(last[0] + TICK_S, tick)

    loop.time = now  # type: ignore[method-assign]
    tick()
