"""Adds latency between the nodes of a local cluster: each reaches the others through a relay that
delays every byte.

The broker is located next to node 1. A bandwidth limit applies to each relay and direction
separately.
"""

import asyncio
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from threading import Thread

from node.cli.deploy.local.relay import Direction, Relay
from tests.support.cluster.lab import Lab

_ADDRESS = re.compile(r'^((amqp_)?url = ".*127\.0\.0\.1:)(\d+)', re.MULTILINE)


class Distance:
    """Runs the relays in a separate thread, until ``close`` is called."""

    def __init__(self, bits_per_s: int | None = None) -> None:
        self._bits_per_s = bits_per_s
        self._delay_s = 0.0
        self._directions: list[Direction] = []
        self._relays: list[Relay] = []
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop = self._runner.get_loop()
        self._thread = Thread(target=self._loop.run_forever, name="distance")
        self._thread.start()

    @property
    def round_trip_s(self) -> float:
        """The simulated round-trip time. It may be changed at any time."""
        return 2 * self._delay_s

    @round_trip_s.setter
    def round_trip_s(self, seconds: float) -> None:
        self._delay_s = seconds / 2
        for direction in self._directions:
            direction.delay_s = self._delay_s

    def to(self, port: int) -> int:
        """Starts a relay that forwards traffic to ``port`` with a delay.
        Returns the relay's port."""
        there, back = (
            Direction(delay_s=self._delay_s, bits_per_s=self._bits_per_s) for _ in range(2)
        )
        self._directions += there, back
        self._relays.append(Relay(lambda: ("127.0.0.1", port), there, back))
        return asyncio.run_coroutine_threadsafe(self._relays[-1].listen(), self._loop).result()

    def close(self) -> None:
        for relay in self._relays:
            asyncio.run_coroutine_threadsafe(relay.close(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._runner.close()


@contextmanager
def apart(cluster: Lab, bits_per_s: int | None = None) -> Iterator[Distance]:
    """Restarts the nodes one at a time, so that they connect through relays."""
    with closing(Distance(bits_per_s)) as distance:
        for number, node in enumerate(cluster.nodes, start=1):
            text = node.config.read_text()
            for start, broker, port in _ADDRESS.findall(text):
                if int(port) != node.port and not (broker and number == 1):
                    text = text.replace(f"{start}{port}", f"{start}{distance.to(int(port))}")
            node.config.write_text(text)
            cluster.kill(number)
            cluster.start(number)
            cluster.wait_well()
        yield distance
