"""Tests that simulated time does not depend on the speed of the machine."""

import asyncio
import time

from tests.support.in_process.runtime import simulated


@simulated
async def test_a_job_for_a_thread_takes_no_simulated_time() -> None:
    loop = asyncio.get_running_loop()
    timer = loop.call_later(60, lambda: None)
    began_at = loop.time()
    await asyncio.to_thread(time.sleep, 0.05)
    assert loop.time() == began_at
    timer.cancel()
