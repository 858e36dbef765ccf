"""Finds free loopback ports, and identifies the process that is listening on a busy port.

A free port may be taken a moment later. In that case, the process that tries to listen on it
reports the error.
"""

import socket
import time
from collections.abc import Callable
from contextlib import ExitStack

import psutil


def is_free(port: int) -> bool:
    """Whether a listener could be opened on this port now."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_ports(count: int) -> list[int]:
    """``count`` different free ports, chosen by the kernel."""
    with ExitStack() as held:
        probes = [held.enter_context(socket.socket()) for _ in range(count)]
        for probe in probes:
            probe.bind(("127.0.0.1", 0))
        return [probe.getsockname()[1] for probe in probes]


def holder(port: int) -> psutil.Process | None:
    """The process that listens on ``port``, if this user may see it."""
    try:
        connections = psutil.net_connections("tcp")
    except psutil.Error:
        return None
    for connection in connections:
        if (
            connection.status == psutil.CONN_LISTEN
            and connection.laddr
            and connection.laddr.port == port
            and connection.pid
        ):
            try:
                return psutil.Process(connection.pid)
            except psutil.NoSuchProcess:
                return None
    return None


def who_holds(port: int) -> str:
    """Describes the process that uses the port, and how to stop it."""
    process = holder(port)
    if process is None:
        return (
            f"port {port} is in use by a process of another user; find it with: "
            f"sudo ss -ltnp 'sport = :{port}'"
        )
    try:
        # Keep the description on one line, because the arguments may contain newlines and escape
        # sequences.
        line = " ".join(process.cmdline())
        words = "".join(each if each.isprintable() else " " for each in line).split()
        command = " ".join(words)[:120] or process.name()
    except psutil.Error:
        command = "?"
    return (
        f"port {port} is in use by pid {process.pid} ({command}); stop it with: kill {process.pid}"
    )


def speaks_amqp(host: str, port: int, timeout_s: float = 1.0) -> bool:
    """Whether an AMQP 0-9-1 broker answers at this address with Connection.Start (frame type 1,
    class 10, method 10)."""
    try:
        with socket.create_connection((host, port), timeout=timeout_s) as peer:
            peer.sendall(b"AMQP\x00\x00\x09\x01")
            with peer.makefile("rb") as answer:
                greeting = answer.read(11)
    except OSError:
        return False
    return len(greeting) == 11 and greeting[0] == 1 and greeting[7:11] == b"\x00\x0a\x00\x0a"


def connects(host: str, port: int) -> bool:
    """Whether a process is listening at this address."""
    try:
        socket.create_connection((host, port), timeout=1.0).close()
    except OSError:
        return False
    return True


def wait_for(condition: Callable[[], bool], timeout_s: float, pause_s: float = 0.1) -> bool:
    """Whether ``condition`` became true in time."""
    give_up_at = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= give_up_at:
            return False
        time.sleep(pause_s)
    return True
