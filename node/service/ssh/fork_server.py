"""Manages the fork server, a process that starts with the first connection and exits when idle.

No process has to be killed. Each one exits when its socket to the node closes, which also happens
when the node dies.
"""

import asyncio
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress

import structlog

from node.common.tasks import Tasks
from node.service.ssh import ipc

ENVIRONMENT = {"HOME": "/nonexistent"}
"""The fork server's entire environment.
``HOME`` is set because asyncssh needs it, and a container's user may have no home."""
IDLE_S = 600.0
STARTED_S = 10.0
"""A process that has run this long counts as successfully started."""

log = structlog.get_logger(__name__)


class ForkServer:
    """Starts the fork server on demand and passes connections to it. ``close`` stops it."""

    def __init__(self) -> None:
        self.problem = ""
        """The reason why the fork server cannot start, or an empty string if there is none.
        Shown by /health."""
        self._line: socket.socket | None = None
        self._idle: asyncio.TimerHandle | None = None
        self._processes = Tasks()

    def fork(self, client: socket.socket, host_keys: Sequence[str]) -> socket.socket:
        """Forks a process for the connection, and returns a socket to that process. The caller
        closes both sockets.

        Raises:
            OSError: no file descriptors are left, or hundreds of connections are already waiting
                for a process.
        """
        line = self._line or self._start(host_keys)
        if self._idle is not None:
            self._idle.cancel()
        self._idle = asyncio.get_running_loop().call_later(IDLE_S, self.retire)

        ours, theirs = ipc.pair()
        with theirs:
            try:
                socket.send_fds(line, [b"."], [client.fileno(), theirs.fileno()])
            except OSError:
                ours.close()
                raise
        ours.setblocking(False)
        return ours

    def retire(self) -> None:
        """Lets the fork server exit.
        Open connections continue, and the next connection starts a new fork server."""
        if self._line is not None:
            self._line.close()
        if self._idle is not None:
            self._idle.cancel()
        self._line = None
        self._idle = None

    async def close(self) -> None:
        self.retire()
        await self._processes.end()

    def _start(self, host_keys: Sequence[str]) -> socket.socket:
        line, theirs = ipc.pair()
        line.setblocking(False)
        line.send("\0".join(host_keys).encode())
        running = self._processes.spawn(self._run(line, theirs))
        running.add_done_callback(lambda _: theirs.close())
        self._line = line
        return line

    async def _run(self, line: socket.socket, theirs: socket.socket) -> None:
        try:
            with theirs:
                command = sys.executable, "-P", "-m", "node.service.ssh.process"
                process = await asyncio.create_subprocess_exec(
                    *command, stdin=theirs.fileno(), env=ENVIRONMENT, process_group=0
                )
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(STARTED_S):
                        await process.wait()
                if (process.returncode or 0) > 0:
                    self.problem = "the SSH process does not start: see this node's log"
                else:
                    self.problem = ""
                code = await process.wait()
                if code:
                    log.error("ssh process ended", reason=f"exit code {code}")
            finally:
                if process.returncode is None:  # the node is stopping
                    process.kill()
                    await process.wait()
        finally:
            if self._line is line:
                self.retire()
