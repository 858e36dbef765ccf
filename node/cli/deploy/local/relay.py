"""A TCP proxy that simulates a long-distance link: it delays bytes, limits their rate, and can be
cut.

A cut resets no connection. Data is delayed until the link is restored, as if TCP had retransmitted
it. A socket filter drops connection attempts, so they get no answer. As on a real link, even a
one-way cut prevents new connections.

Not simulated: packet loss, slow start, and TCP's growing pauses between retransmissions.
"""

import asyncio
import ctypes
import socket
import struct
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress

Address = tuple[str, int]

PIECE_BYTES_MIN = 1460
PIECE_BYTES_MAX = 64 * 1024
PIECE_S = 0.005
"""How long one chunk may occupy a slow link. Other connections have to wait meanwhile."""
WINDOW_BYTES = 4 * 1024**2
"""The limit on the bytes in flight, per connection and direction.
It matches Linux's largest default send buffer."""
WINDOW_PIECES = 1024
"""The limit on the chunks in flight, per connection and direction."""
CONNECTIONS_MAX = 1024
CONNECT_TIMEOUT_S = 5.0

_SO_ATTACH_FILTER = 26
_SO_DETACH_FILTER = 27
_DROP_ALL = struct.pack("HBBI", 0x06, 0, 0, 0)
"""The BPF program ``ret #0``; see socket(7)."""


class Relay:
    """A relay on one listening port.
    Requests travel in the ``there`` direction, and responses in the ``back`` direction."""

    def __init__(self, target: Callable[[], Address], there: Direction, back: Direction) -> None:
        self._target = target
        self._there = there
        self._back = back
        self._connections: set[asyncio.Task[None]] = set()
        self._listener: socket.socket | None = None
        self._server: asyncio.Server | None = None
        self._dropping = False
        for direction in (there, back):
            direction.watchers.append(self._filter)

    async def listen(self, address: Address = ("127.0.0.1", 0)) -> int:
        """Returns the port. Raises ``OSError``."""
        self._listener = socket.create_server(address)
        self._filter()
        self._server = await asyncio.start_server(
            self._accept, sock=self._listener, backlog=CONNECTIONS_MAX
        )
        return int(self._listener.getsockname()[1])

    async def close(self) -> None:
        if self._server is not None:
            self._server.close()
        self._listener = None
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def _filter(self) -> None:
        dropping = self._there.is_cut or self._back.is_cut
        if self._listener is not None and dropping != self._dropping:
            _drop_packets(self._listener, dropping)
            self._dropping = dropping

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self._listener is None or len(self._connections) >= CONNECTIONS_MAX:
            writer.transport.abort()
            return
        # If the link was cut during the handshake, the new socket has inherited the packet filter.
        _drop_packets(writer.get_extra_info("socket"), False)
        task = asyncio.create_task(self._serve(reader, writer))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)
        task.add_done_callback(lambda _: writer.close())

    async def _serve(self, from_client: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        _without_delay(client)
        # Simulates the round trip of the TCP handshake.
        await asyncio.sleep(self._there.delay_s + self._back.delay_s)
        await self._there.wait_open()
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                from_server, server = await asyncio.open_connection(*self._target())
        except OSError:
            await self._back.wait_open()
            return
        with closing(server):
            async with asyncio.TaskGroup() as group:
                group.create_task(self._there.carry(from_client, server))
                group.create_task(self._back.carry(from_server, client))


class Direction:
    """One direction of a link. All its connections share its bandwidth.
    ``delay_s`` and ``bits_per_s`` may be changed."""

    def __init__(self, delay_s: float = 0.0, bits_per_s: int | None = None) -> None:
        self.delay_s = delay_s
        self.bits_per_s = bits_per_s
        self.delivered_bytes = 0
        self.watchers: list[Callable[[], None]] = []
        self._free_at = 0.0
        self._open = asyncio.Event()
        self._open.set()

    @property
    def is_cut(self) -> bool:
        return not self._open.is_set()

    def set_cut(self, cut: bool) -> None:
        if cut:
            self._open.clear()
        else:
            self._open.set()
        for watcher in self.watchers:
            watcher()

    async def wait_open(self) -> None:
        while self.is_cut:
            await self._open.wait()

    async def carry(self, source: asyncio.StreamReader, to: asyncio.StreamWriter) -> None:
        """Forwards data until either side disconnects.
        Then closes ``to``, which also stops the opposite direction."""
        window = _Window()
        sending = asyncio.create_task(self._send(source, window))
        try:
            with closing(to), suppress(OSError):
                while piece := await self._receive(window):
                    to.write(piece)
                    self.delivered_bytes += len(piece)
                    await to.drain()
        finally:
            sending.cancel()
            await asyncio.wait([sending])

    async def _send(self, source: asyncio.StreamReader, window: _Window) -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while piece := await source.read(self._piece_bytes):
                await self.wait_open()
                begins_at = max(self._free_at, loop.time())
                self._free_at = begins_at + (
                    8 * len(piece) / self.bits_per_s if self.bits_per_s else 0.0
                )
                await window.put(self._free_at + self.delay_s, piece)
                await _sleep_until(begins_at)
        await window.put(loop.time() + self.delay_s, b"")

    async def _receive(self, window: _Window) -> bytes:
        arrives_at, piece = await window.get()
        await _sleep_until(arrives_at)
        await self.wait_open()
        return piece

    @property
    def _piece_bytes(self) -> int:
        if not self.bits_per_s:
            return PIECE_BYTES_MAX
        return max(PIECE_BYTES_MIN, min(PIECE_BYTES_MAX, int(self.bits_per_s / 8 * PIECE_S)))


class _Window:
    """The chunks in flight on one connection, with their arrival times.
    It has one producer and one consumer."""

    def __init__(self) -> None:
        self._pieces: deque[tuple[float, bytes]] = deque()
        self._bytes = 0
        self._changed = asyncio.Event()

    async def put(self, arrives_at: float, piece: bytes) -> None:
        while self._bytes >= WINDOW_BYTES or len(self._pieces) >= WINDOW_PIECES:
            await self._change()
        self._pieces.append((arrives_at, piece))
        self._bytes += len(piece)
        self._changed.set()

    async def get(self) -> tuple[float, bytes]:
        while not self._pieces:
            await self._change()
        arrives_at, piece = self._pieces.popleft()
        self._bytes -= len(piece)
        self._changed.set()
        return arrives_at, piece

    async def _change(self) -> None:
        self._changed.clear()
        await self._changed.wait()


async def _sleep_until(moment: float) -> None:
    left_s = moment - asyncio.get_running_loop().time()
    if left_s > 0:
        await asyncio.sleep(left_s)


def _without_delay(writer: asyncio.StreamWriter) -> None:
    """Disables Nagle's algorithm. asyncio does so automatically only for the sockets that it
    creates."""
    with suppress(OSError):
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def _drop_packets(of: socket.socket, dropping: bool) -> None:
    """Turns packet dropping on or off.
    Without kernel socket filters, a cut link accepts connections, which then stall."""
    program = ctypes.create_string_buffer(_DROP_ALL)
    with suppress(OSError):
        if dropping:
            of.setsockopt(
                socket.SOL_SOCKET,
                _SO_ATTACH_FILTER,
                struct.pack("HP", 1, ctypes.addressof(program)),
            )
        else:
            of.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
