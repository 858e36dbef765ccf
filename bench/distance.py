"""Puts a distance between the nodes of a local cluster: each reaches the others through a proxy that delays every byte.

The broker stands beside node 1. Bandwidth is not limited, and the handshake of a new connection is not delayed.
"""

import asyncio
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from threading import Thread

from bench.lab import Lab

PIECE_BYTES, PIECES_MAX = 64 * 1024, 1024

_ADDRESS = re.compile(r'^((amqp_)?url = ".*127\.0\.0\.1:)(\d+)', re.MULTILINE)


class Distance:
    """Proxies in a thread of their own; ended by ``close``."""

    def __init__(self) -> None:
        self.round_trip_s = 0.0
        """May be changed at any time."""
        self._servers: list[asyncio.Server] = []
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop = self._runner.get_loop()
        self._thread = Thread(target=self._loop.run_forever, name="distance")
        self._thread.start()

    def to(self, port: int) -> int:
        """A port that leads there, late."""
        starting = asyncio.start_server(partial(self._serve, port), "127.0.0.1", 0)
        self._servers.append(asyncio.run_coroutine_threadsafe(starting, self._loop).result())
        return int(self._servers[-1].sockets[0].getsockname()[1])

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        for server in self._servers:
            server.close()
        self._runner.close()

    async def _serve(self, port: int, from_near: asyncio.StreamReader, near: asyncio.StreamWriter) -> None:
        with closing(near), suppress(OSError, asyncio.CancelledError):  # either side may be gone, or the run is over
            from_far, far = await asyncio.open_connection("127.0.0.1", port)
            with closing(far):
                await asyncio.gather(self._carry(from_near, far), self._carry(from_far, near))

    async def _carry(self, source: asyncio.StreamReader, to: asyncio.StreamWriter) -> None:
        """Several pieces are on the way at once, as in a cable."""
        line = asyncio.Queue[tuple[float, bytes]](PIECES_MAX)

        async def enter() -> None:
            with suppress(OSError):
                while piece := await source.read(PIECE_BYTES):
                    await line.put((self._loop.time() + self.round_trip_s / 2, piece))
            await line.put((0.0, b""))

        entering = asyncio.create_task(enter())
        try:
            while (arriving := await line.get())[1]:
                await asyncio.sleep(arriving[0] - self._loop.time())
                to.write(arriving[1])
                await to.drain()
        finally:
            entering.cancel()
            to.close()


@contextmanager
def apart(cluster: Lab) -> Iterator[Distance]:
    """Restarts the nodes, one after the other."""
    with closing(Distance()) as distance:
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
