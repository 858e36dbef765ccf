"""The fork server: it loads asyncssh once and forks a child for each connection, as sshd does.

Its stdin is a socket. The first packet carries the host keys. Each later packet carries one socket
to a client and one to the node. An abusive client can slow down, exhaust or crash only the child
that serves it.
"""

import asyncio
import gc
import logging
import os
import resource
import signal
import socket
import traceback
from typing import NoReturn

import psutil

from node.service.ssh import ipc
from node.service.ssh.connection import Options, options_of, serve

NICE = 5
MEMORY_BYTES = 64 * 1024**2
"""How much memory a child may allocate."""


def main() -> None:
    logging.disable()  # otherwise a client could flood the node's JSON log
    os.nice(NICE)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the children
    node = socket.socket(fileno=0)
    host_keys = node.recv(ipc.BYTES_MAX).decode().split("\0")
    options = options_of(host_keys)
    memory_bytes = psutil.Process().memory_info().data + MEMORY_BYTES
    gc.freeze()  # otherwise garbage collection in a child would copy every page

    while True:
        packet, descriptors, _, _ = socket.recv_fds(node, 1, 2)
        if not packet:
            return
        if len(descriptors) == 2:
            is_child = _fork()
            if is_child:
                node.close()
                client = socket.socket(fileno=descriptors[0])
                line = socket.socket(fileno=descriptors[1])
                _child(options, memory_bytes, client, line)
        for each in descriptors:
            os.close(each)


def _fork() -> bool:
    """Forks, and returns true in the child.
    If the fork fails for lack of resources, only this connection is closed."""
    try:
        return os.fork() == 0
    except BlockingIOError, MemoryError:
        return False


def _child(
    options: Options, memory_bytes: int, client: socket.socket, line: socket.socket
) -> NoReturn:
    try:
        resource.setrlimit(resource.RLIMIT_DATA, (memory_bytes, memory_bytes))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        signal.alarm(ipc.SIGN_IN_S + 5)  # kills the child even if its event loop is stuck
        asyncio.new_event_loop().run_until_complete(serve(options, client, line))
    except Exception:
        ipc.send(line, ipc.Broke(traceback.format_exc()[-ipc.TEXT_MAX :]))
    finally:
        os._exit(0)


if __name__ == "__main__":
    main()
