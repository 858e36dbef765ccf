"""Keeps the nodes' worker processes and their SSH fork server from one test to the next.

Either takes over half a second of CPU time to start, which is more than most tests here need for
everything else. A running node also uses them for many requests.
``tests/integration/service/workers`` and ``tests/cluster`` start a node's own processes.
"""

import asyncio
import socket
import subprocess
import sys
from contextlib import suppress
from functools import cache

from node.common.crypto.host_keys import new_pair
from node.service.ssh import fork_server, ipc
from node.service.workers import pool

shared_host_keys = cache(new_pair)
"""Returns the content of the host key file for which the fork server is kept."""

# Tests that count workers look for the module's name.
_WORKER = "-c", "from node.service.workers.worker import main; main()"

_started = []
_spare_workers = {}
"""The workers that no node uses, by their environment."""


def _start(arguments, environment, pair):
    """Starts Python with a socket as its input and output.
    Returns the process and the other socket."""
    line, theirs = pair
    with theirs:
        command = sys.executable, "-P", *arguments
        process = subprocess.Popen(
            command, stdin=theirs, stdout=theirs, env=environment, cwd="/", process_group=0
        )
    _started.append((process, line))
    return process, line


def end_all():
    for process, line in _started:
        process.kill()
        process.wait()
        line.close()
    _started.clear()
    _spare_workers.clear()
    _fork_server_line.cache_clear()


class _Borrowed:
    """Connects a kept worker to the running event loop.
    Has the part of asyncio's ``Process`` that ``Workers`` uses."""

    def __init__(self, process, line, streams):
        self.process = process
        self.line = line
        self.pid = process.pid
        self.stdout, self.stdin = streams

    @property
    def returncode(self):
        return self.process.poll()

    async def disconnect(self):
        self.stdin.close()
        with suppress(ConnectionError):
            await self.stdin.wait_closed()

    async def wait(self):
        return await asyncio.to_thread(self.process.wait)

    async def communicate(self, _):
        await self.disconnect()
        self.line.close()
        await asyncio.to_thread(self.process.wait)


class KeptWorkers(pool.Workers):
    """Borrows its processes, and returns the idle ones when it closes.
    One that is cancelled or too slow is still killed."""

    def __init__(self, environment, **options):
        # A node's HOME is an empty folder of the test.
        super().__init__({**environment, "HOME": "/nonexistent"}, **options)
        self._spare = _spare_workers.setdefault(frozenset(self._environment.items()), [])

    async def _acquire_process(self):
        if self._idle:
            return await super()._acquire_process()
        ready = bool(self._spare)
        process, line = (
            self._spare.pop() if ready else _start(_WORKER, self._environment, socket.socketpair())
        )
        worker = _Borrowed(process, line, await asyncio.open_unix_connection(sock=line.dup()))
        try:
            if not ready:
                await pool._read_frame(worker)
        except BaseException:
            self._end(worker)
            raise
        return worker

    async def close(self):
        for worker in [
            each for each in self._idle if isinstance(each, _Borrowed) and each.returncode is None
        ]:
            self._idle.pop(worker).cancel()
            await worker.disconnect()
            self._spare.append((worker.process, worker.line))
        await super().close()


@cache
def _fork_server_line(host_keys):
    _, line = _start(("-m", "node.service.ssh.process"), fork_server.ENVIRONMENT, ipc.pair())
    line.send("\0".join(host_keys).encode())
    line.setblocking(False)
    return line


class KeptForkServer(fork_server.ForkServer):
    """Uses the kept process if the node has the shared host keys.
    Each connection still gets a new child."""

    def _start(self, host_keys):
        if "".join(host_keys) != shared_host_keys():
            return super()._start(host_keys)
        self._line = _fork_server_line(tuple(host_keys)).dup()
        return self._line
