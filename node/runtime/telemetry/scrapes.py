"""Answers Prometheus scrapes: reads the node's statistics on the event loop, and renders the text
in a thread.

A scrape contacts no other node, and waits only briefly for the disk (W2). Costly measurements run
only while the node is being scraped, so an unmonitored node stays idle.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from node.cluster.peers.nodes import Nodes
from node.common.counts import Histogram
from node.config import Config
from node.runtime.telemetry.hardware import hardware
from node.runtime.telemetry.text import Reading, Text

Source = Callable[[], Iterable[Reading]]
"""A function that returns readings. It runs on the event loop and must not block."""

KEEP_S = 1.0
"""How long a rendered response is reused for further scrapes."""
DISK_WAIT_S = 1.0
"""If the disk takes longer than this to report its size, the scrape reuses the previous figures."""

SLEEP_S = 0.25
WATCHED_S = 600.0
"""How long the node keeps measuring the event loop's delay after a scrape."""


class Scrapes:
    """Renders and caches the metrics text. ``close`` ends its timer and its threads."""

    def __init__(
        self, config: Config, sources: Sequence[Source], nodes: Nodes | None = None
    ) -> None:
        self._nodes = nodes or Nodes(config)
        self._config = config
        self._loop = asyncio.get_running_loop()
        self._delay = LoopDelay(self._loop)
        self._sources = (*sources, self._delay.read, _loop_cpu)
        self._threads = ThreadPoolExecutor(2, "scrape")
        """A separate pool, because all other threads may be blocked on the disk."""
        self._making = asyncio.Lock()
        self._text = b""
        self._made_at = -KEEP_S
        self._sampling: asyncio.Future[list[Reading]] | None = None
        self._hardware: list[Reading] = []

    async def text(self) -> bytes:
        async with self._making:
            if self._loop.time() - self._made_at >= KEEP_S:
                await self._sample_hardware()
                readings = [_frozen(reading) for source in self._sources for reading in source()]
                self._text = await self._loop.run_in_executor(
                    self._threads, self._write, [*readings, *self._hardware]
                )
                self._made_at = self._loop.time()
            return self._text

    def close(self) -> None:
        self._delay.close()
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def _sample_hardware(self) -> None:
        data_dir = self._config.data_dir
        if self._sampling is None:
            self._sampling = self._loop.run_in_executor(self._threads, hardware, data_dir)
        sampling = self._sampling
        await asyncio.wait((sampling,), timeout=DISK_WAIT_S)
        if sampling.done():
            self._sampling = None
            self._hardware = sampling.result()

    def _write(self, readings: list[Reading]) -> bytes:
        return bytes(Text(readings, self._nodes.others))


class LoopDelay:
    """Sleeps repeatedly, and measures how late it wakes up."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._seconds = Histogram()
        self._until = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def read(self) -> Iterator[Reading]:
        self._until = self._loop.time() + WATCHED_S
        if self._timer is None:
            self._sleep(self._loop.time())
        yield Reading("loop_delay_seconds", self._seconds)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _sleep(self, now: float) -> None:
        if now < self._until:
            self._timer = self._loop.call_at(now + SLEEP_S, self._wake, now + SLEEP_S)
        else:
            self._timer = None

    def _wake(self, due_at: float) -> None:
        now = self._loop.time()
        self._seconds.add(max(0.0, now - due_at))
        self._sleep(now)


def _loop_cpu() -> Iterator[Reading]:
    """Sources run on the event loop, so the current thread is the loop's."""
    yield Reading("loop_cpu_seconds_total", time.thread_time())


def _frozen(reading: Reading) -> Reading:
    """Copies a histogram, because the node keeps updating it while a thread renders the text."""
    if isinstance(reading.value, Histogram):
        return reading._replace(value=reading.value.copy())
    return reading
