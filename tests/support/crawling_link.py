"""A TCP link for one connection, at which something happens in the middle of a transfer."""

import asyncio
import socket
from contextlib import asynccontextmanager, suppress

from node.common.net.tcp import discard_unsent

PACKET_BYTES = 1400


class Link:
    """Calls ``await event(link)`` once ``after_bytes`` have passed in either direction."""

    def __init__(self, after_bytes, event):
        self.port = 0
        self.struck = asyncio.Event()
        self._after_bytes = after_bytes
        self._event = event
        self._loop = asyncio.get_running_loop()

    async def crawl(self, bytes_per_s, seconds):
        began_at = self._loop.time()
        moved = 0
        while moved < bytes_per_s * seconds and (size := await self._move(PACKET_BYTES)):
            moved += size
            await asyncio.sleep(began_at + moved / bytes_per_s - self._loop.time())

    async def reset(self):
        raise ConnectionResetError

    @asynccontextmanager
    async def to(self, port):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.setblocking(False)
            self.port = listener.getsockname()[1]
            task = asyncio.create_task(self._serve(listener, port))
            try:
                yield self
            finally:
                task.cancel()
                with suppress(asyncio.CancelledError):
                    await task

    async def _serve(self, listener, port):
        """Always ends with a reset, as HAProxy does."""
        client, _ = await self._loop.sock_accept(listener)
        listener.close()
        with client, socket.socket() as node:
            # With a small buffer and small packets, the node sees what a thin link would show.
            node.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            node.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, PACKET_BYTES)
            node.setblocking(False)
            discard_unsent(node)
            await self._loop.sock_connect(node, ("127.0.0.1", port))
            try:
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(self._copy(client, node))
                    tasks.create_task(self._copy(node, client))
            except* OSError:
                pass

    async def _copy(self, source, target):
        async def move(bytes_max):
            data = await self._loop.sock_recv(source, bytes_max)
            await self._loop.sock_sendall(target, data)
            return len(data)

        moved = 0
        while size := await move(65_536):
            moved += size
            if moved >= self._after_bytes and not self.struck.is_set():
                self.struck.set()
                self._move = move
                await self._event(self)
            await asyncio.sleep(0)
        target.shutdown(socket.SHUT_WR)
