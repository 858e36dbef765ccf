"""Relays one command's bytes between the client and the node, with back-pressure both ways."""

import asyncio
import socket
from collections.abc import Awaitable
from contextlib import suppress

import asyncssh

from node.service.ssh import ipc
from node.service.ssh.ipc import TEXT_MAX, Command, Exit, Notice

READ_BYTES = 256 * 1024
ALL_BYTES = 2**30
"""A read of this size drains the buffer.
That matters because asyncssh lets the client send a full window after any read."""

NODE_GONE = Exit(
    1,
    "ERROR: this node has ended the command, or has stopped: "
    "a push may or may not have been committed",
)

Process = asyncssh.SSHServerProcess[bytes]


async def relay(line: socket.socket, has_room: asyncio.Event, process: Process) -> None:
    """Relays one command until it ends.
    ``has_room`` is set while the client's connection can accept more data."""
    data, their_data = socket.socketpair()
    exits, their_exits = ipc.pair()
    with data, exits:
        with their_data, their_exits:
            environment = process.channel.get_environment_bytes()
            protocol = environment.get(b"GIT_PROTOCOL", b"").decode("latin-1")
            requested = process.command or process.subsystem or ""
            command = Command(requested[:TEXT_MAX], protocol[:TEXT_MAX])
            ipc.send(line, command, (their_data, their_exits))
        data.setblocking(False)
        exits.setblocking(False)

        up = asyncio.create_task(_up(process, data))
        status = asyncio.create_task(_status(process, exits))
        down = asyncio.create_task(_down(process, data, status, has_room))
        closed = asyncio.create_task(process.wait_closed())
        await asyncio.wait((down, closed), return_when=asyncio.FIRST_COMPLETED)
        process.close()
        # Until the client has received all output, the node counts the command as running.
        await closed

        for task in (up, down, status):
            task.cancel()
        for task in (up, down, status):
            # Either side may disconnect at any moment. A signal from the client is treated as the
            # end of its input.
            with suppress(
                asyncio.CancelledError,
                OSError,
                asyncssh.Error,
                asyncssh.SignalReceived,
                asyncssh.BreakReceived,
            ):
                await task


async def _up(process: Process, data: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    try:
        while piece := await process.stdin.read(ALL_BYTES):
            # If the node has refused the command, the client may still send the rest of its input.
            with suppress(ConnectionError):
                await loop.sock_sendall(data, piece)
    finally:
        data.shutdown(socket.SHUT_WR)


async def _down(
    process: Process, data: socket.socket, status: Awaitable[Exit], has_room: asyncio.Event
) -> None:
    loop = asyncio.get_running_loop()
    # No output is lost: a reset only means that the node left some input unread.
    with suppress(ConnectionResetError):
        while piece := await loop.sock_recv(data, READ_BYTES):
            process.stdout.write(piece)
            await process.stdout.drain()
            await has_room.wait()
            # Yield to the loop, since the calls above never block if both sides are fast.
            await asyncio.sleep(0)

    ended = await status
    if ended.errors:
        process.stderr.write(f"{ended.errors}\n".encode())
    process.exit(ended.code)


async def _status(process: Process, exits: socket.socket) -> Exit:
    """Shows the node's notices to the user, and returns the command's exit status."""
    loop = asyncio.get_running_loop()
    while True:
        said = ipc.read(await loop.sock_recv(exits, ipc.BYTES_MAX))
        if not isinstance(said, Notice):
            return said if isinstance(said, Exit) else NODE_GONE
        process.stderr.write(f"{said.text}\n".encode())
