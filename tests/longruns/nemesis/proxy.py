"""A faulty network between the nodes and to the broker, with one TCP proxy for each client and
server pair.

Each node reaches each peer, and the broker, through a separate port: ``node-1→node-2`` carries node
1's requests to node 2 and their responses. A link can delay bytes, reset its connections, or
simulate a cut by holding bytes back in either direction. As with TCP, held bytes arrive after the
repair. ``held``, ``late`` and ``reset`` count the affected traffic. Clients bypass these links.
Traffic between regions also passes through the product's own relay, which adds the latency.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import Enum
from functools import partial

from node.cli.deploy.local.relay import Direction, Relay

CHUNK_BYTES = 64 * 1024
CONNECT_TIMEOUT_S = 5.0
LAST_S = 0.1
"""A short wait at the end of shutdown, so that asyncio can finish closing recently accepted
connections."""


class Way(Enum):
    """The direction of bytes on a link, as seen from the side that connects."""

    THERE = "there"
    BACK = "back"


class Link:
    """One proxied port."""

    def __init__(self, asker: str, asked: str, target: Callable[[], int]) -> None:
        """``target`` returns the current port of the server behind the proxy."""
        self.asker = asker
        self.asked = asked
        self.port = 0
        self.counts: Counter[str] = Counter()
        self._target = target
        self._open = {way: asyncio.Event() for way in Way}
        self._delay_s = dict.fromkeys(Way, 0.0)
        self._place = socket.socket()
        """Reserves the port while the proxy is not listening, so that no other process can bind
        it."""
        self._server: asyncio.Server | None = None
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = False
        self.mend()

    def __repr__(self) -> str:
        return f"<Link {self.asker}→{self.asked} :{self.port} {dict(self.counts)}>"

    @property
    def busy(self) -> bool:
        """Whether the link has open connections."""
        return bool(self._writers)

    # ------------------------------------------------------------ what goes wrong

    def cut(self, *ways: Way) -> None:
        """Holds back all data in these directions, on existing and new connections."""
        for way in ways:
            self._open[way].clear()

    def delay(self, seconds: float, *ways: Way) -> None:
        for way in ways:
            self._delay_s[way] = seconds

    def mend(self) -> None:
        """Removes cuts and delays, and delivers the data that was held back."""
        for way in Way:
            self._delay_s[way] = 0.0
            self._open[way].set()

    def reset(self) -> None:
        """Resets every connection (RST), dropping any data in flight."""
        for writer in list(self._writers):
            self.counts["reset"] += 1
            writer.transport.abort()

    async def refuse(self) -> None:
        """Refuses connections, as a machine does when the server is down."""
        if self._server is not None:
            await _stop_accepting(self._server)
            self._server.close()
            self._server = None
        self.reset()

    # ------------------------------------------------------------ lifecycle

    async def listen(self) -> None:
        """Starts listening. Reuses the previous port, if any."""
        if not self.port:
            self._place.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            self._place.bind(("127.0.0.1", 0))
            self.port = self._place.getsockname()[1]
        if self._server is None:
            self._server = await asyncio.start_server(
                self._serve, "127.0.0.1", self.port, reuse_port=True
            )

    async def close(self) -> None:
        self._closed = True
        await self.refuse()
        self._place.close()
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._closed:
            writer.transport.abort()
            return
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        self._writers.add(writer)
        other: asyncio.StreamWriter | None = None
        try:
            await self._pass(Way.THERE)
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                back, other = await asyncio.open_connection("127.0.0.1", self._target())
            self._writers.add(other)
            await self._both(reader, writer, back, other)
        except OSError, TimeoutError, asyncio.CancelledError:
            # The server is down or the run is ending: the client sees a reset.
            writer.transport.abort()
        finally:
            self._tasks.discard(task)
            for each in (writer, *([other] if other else [])):
                self._writers.discard(each)
                each.close()

    async def _both(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        back: asyncio.StreamReader,
        other: asyncio.StreamWriter,
    ) -> None:
        """Copies data in both directions until either side closes."""
        pumps = [
            asyncio.create_task(self._pump(reader, other, Way.THERE)),
            asyncio.create_task(self._pump(back, writer, Way.BACK)),
        ]
        try:
            await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for pump in pumps:
                pump.cancel()
            await asyncio.gather(*pumps, return_exceptions=True)

    async def _pump(self, source: asyncio.StreamReader, to: asyncio.StreamWriter, way: Way) -> None:
        with suppress(OSError):
            while data := await source.read(CHUNK_BYTES):
                await self._pass(way)
                to.write(data)
                await to.drain()

    async def _pass(self, way: Way) -> None:
        if delay_s := self._delay_s[way]:
            self.counts["late"] += 1
            await asyncio.sleep(delay_s)
        if not self._open[way].is_set():
            self.counts["held"] += 1
            await self._open[way].wait()


async def _stop_accepting(server: asyncio.Server) -> None:
    """Waits one loop iteration, so that accepted connections get their transports. If the server
    closed first, the transports could not attach to it, and their sockets would stay open until
    garbage collection (python/cpython#109564)."""
    loop = asyncio.get_running_loop()
    for listening in server.sockets:
        loop.remove_reader(listening)
    await asyncio.sleep(0)


BROKER = "broker"
REGION_ROUND_TRIP_S = 0.08


class Network:
    """All links of a cluster: every node to every peer, and to the broker."""

    def __init__(self, nodes: Iterable[str], far: Iterable[str] = ()) -> None:
        """``far`` lists the nodes that are in the second region."""
        self.nodes = tuple(nodes)
        self.far = frozenset(far)
        self._relays: list[Relay] = []
        self.links: list[Link] = []

    async def open(self, target: Callable[[str], int]) -> None:
        """``target(name)`` returns the real port of a node, or of ``BROKER``."""
        for asker in self.nodes:
            for asked in (*self.nodes, BROKER):
                if asker != asked:
                    await self._connect(asker, asked, partial(target, asked))

    async def add(self, name: str, target: Callable[[str], int]) -> None:
        """Adds a node and its links.
        Peers that discover the node through the node list share the node's link to itself."""
        pairs = [
            *((name, asked) for asked in (*self.nodes, name, BROKER)),
            *((asker, name) for asker in self.nodes),
        ]
        self.nodes = (*self.nodes, name)
        for asker, asked in pairs:
            await self._connect(asker, asked, partial(target, asked))

    async def _connect(self, asker: str, asked: str, port: Callable[[], int]) -> None:
        relayed = 0
        if self.crosses(asker, asked):
            one_way_s = REGION_ROUND_TRIP_S / 2
            self._relays.append(
                Relay(lambda: ("127.0.0.1", port()), Direction(one_way_s), Direction(one_way_s))
            )
            relayed = await self._relays[-1].listen()
        link = Link(asker, asked, lambda: relayed or port())
        await link.listen()
        self.links.append(link)

    def crosses(self, asker: str, asked: str) -> bool:
        return (asker in self.far) != (asked in self.far)

    async def remove(self, name: str) -> None:
        """Removes a node. Its ports stay reserved, because peers may still try to connect."""
        self.nodes = tuple(node for node in self.nodes if node != name)
        await self.gone(name)

    async def close(self) -> None:
        for each in (*self.links, *self._relays):
            await each.close()
        await asyncio.sleep(LAST_S)

    def link(self, asker: str, asked: str) -> Link:
        return next(link for link in self.links if (link.asker, link.asked) == (asker, asked))

    def between(self, one: str, *others: str) -> list[Link]:
        """Returns the links between ``one`` and ``others``, in both directions."""
        pairs = {(one, other) for other in others} | {(other, one) for other in others}
        return [link for link in self.links if (link.asker, link.asked) in pairs]

    def mend(self) -> None:
        for link in self.links:
            link.mend()

    def count(self, what: str) -> int:
        return sum(link.counts[what] for link in self.links)

    async def gone(self, name: str) -> None:
        """Simulates the death of a node: refuses connections to the node, and resets connections
        from it."""
        for link in self.links:
            if link.asked == name:
                await link.refuse()
            if link.asker == name:
                link.reset()

    async def back(self, name: str) -> None:
        for link in self.links:
            if link.asked == name:
                await link.listen()
