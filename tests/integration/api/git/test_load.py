"""Tests smart HTTP over real sockets.
Covers memory use for large packs, client disconnects, and early responses."""

import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from node.service.write.push import BUFFERED_BYTES_MAX
from tests import ROOT
from tests.support.in_process.git_server import Server, serve
from tests.support.wire import ZERO, push_body, push_request

BIG_BYTES = 100 * 1024**2
GROWTH_BYTES_MAX = 40 * 1024**2
"""How much the server's memory may grow, regardless of the transfer size.
The limit covers a few buffers per connection."""

FORBIDDEN = (ZERO, "1" * 40, "refs/changes/1")
"""A ref update that the server refuses before it reads the pack."""

UNPACKED = (
    "-c",
    "core.compression=0",
    "-c",
    "pack.compression=0",
    "-c",
    "core.bigFileThreshold=1m",
    "-c",
    "pack.depth=0",
)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with serve(tmp_path, body_timeout_s=5) as running:
        running.create("alice/project")
        yield running


@pytest.fixture
def foreign(tmp_path: Path) -> Iterator[tuple[Server, psutil.Process]]:
    """Yields a server that runs in a separate process, together with that process."""
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.support.in_process.git_server", str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=ROOT,
    )
    try:
        assert process.stdout
        port = int(process.stdout.readline())
        yield Server(None, port, tmp_path, None), psutil.Process(process.pid)
        process.communicate("", timeout=60)
    finally:
        process.kill()
        process.wait()


@contextmanager
def peak_of(process: psutil.Process) -> Iterator[list[int]]:
    """Records the process's peak resident memory while the block runs."""
    peak = [process.memory_info().rss]
    done = threading.Event()

    def sample() -> None:
        while not done.wait(0.02):
            peak[0] = max(peak[0], process.memory_info().rss)

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield peak
    finally:
        done.set()
        sampler.join()


def big_work(server: Server, size_bytes: int) -> Path:
    work = server.work(commits=1)
    for number in range(10):
        (work / f"noise{number}").write_bytes(os.urandom(size_bytes // 10))
    server.git(*UNPACKED, "add", ".", cwd=work)
    server.git("commit", "--quiet", "-m", "big", cwd=work)
    return work


@pytest.mark.long
@pytest.mark.slow
def test_a_100_mb_pack_is_pushed_and_cloned_in_constant_memory(
    foreign: tuple[Server, psutil.Process],
) -> None:
    server, process = foreign
    server.git("ls-remote", server.url())
    work = big_work(server, BIG_BYTES)
    before = process.memory_info().rss
    with peak_of(process) as peak:
        server.git(*UNPACKED, "push", "--quiet", "origin", "main", cwd=work)
        server.git("clone", "--quiet", "--bare", server.url(), "copy")
    print(f"resident: {before / 1e6:.0f} MB before, {peak[0] / 1e6:.0f} MB at most")  # noqa: T201
    assert peak[0] - before < GROWTH_BYTES_MAX
    assert (
        server.git("rev-parse", "main", cwd=server.folder / "copy").out
        == server.git("rev-parse", "main", cwd=work).out
    )


@pytest.mark.long
def test_a_refusal_reaches_a_client_that_is_still_sending_its_pack(server: Server) -> None:
    work = big_work(server, 20 * 1024**2)
    before = server.service.transactions
    ran = server.git(*UNPACKED, "push", "origin", "main:refs/changes/1", cwd=work, ok=False)
    assert (
        "(refs/changes/ cannot be written: it belongs to another server's code review)" in ran.err
    )
    assert server.service.transactions == before


def connect(server: Server, body: bytes, announced: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", server.port), timeout=60)
    connection.sendall(push_request("alice/project", body, announced))
    return connection


def wait_until(condition: object, timeout_s: float = 60) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():  # type: ignore[operator]
        assert time.monotonic() < deadline, "it never happened"
        time.sleep(0.01)


def test_a_client_that_vanishes_while_sending_leaves_no_files_behind(server: Server) -> None:
    """Only the last byte makes the node start git. A later chunk could reveal that git has refused
    the pack, and the node would then remove the quarantine before the test sees it."""
    pack = (b"PACK" + bytes([0, 0, 0, 2, 0, 0, 0, 9])).ljust(BUFFERED_BYTES_MAX + 1, b"\0")
    before = server.service.transactions
    connection = connect(server, push_body([(ZERO, "1" * 40, "refs/heads/x")], pack), 200_000)
    wait_until(server.service.quarantines)
    connection.close()
    wait_until(lambda: not server.service.quarantines())
    assert server.service.transactions == before


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.alone
def test_two_hundred_garbage_pushes_do_not_disturb_an_honest_one(server: Server) -> None:
    work = server.work()
    connections = [connect(server, b"\xff" + os.urandom(499), 10_000_000) for _ in range(200)]
    try:
        began = time.monotonic()
        server.git("push", "--quiet", "origin", "main", cwd=work)
        assert time.monotonic() - began < 5
        answers = [connection.recv(65_536) for connection in connections]
    finally:
        for connection in connections:
            connection.close()
    assert {answer.split(b"\r\n")[0] for answer in answers} == {b"HTTP/1.1 400 Bad Request"}
    assert all(b"connection: close" in answer for answer in answers)
    assert server.service.calls.count("push") == 1, "the honest one"


def exchange(connection: socket.socket, request: bytes) -> bytes:
    """Sends one request, and reads the response up to its final flush packet."""
    connection.sendall(request)
    answer = b""
    while not answer.endswith(b"0000") or b"\r\n\r\n" not in answer:
        piece = connection.recv(65_536)
        assert piece, answer
        answer += piece
    return answer


def test_one_connection_serves_several_requests(server: Server) -> None:
    ask = (
        b"GET /alice/project.git/info/refs?service=git-receive-pack HTTP/1.1\r\nHost: localhost\r\n"
        b"\r\n"
    )
    push = push_request("alice/project", push_body([FORBIDDEN], b"x" * 50_000, "report-status"))
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as connection:
        for request in (ask, ask, push, ask):
            assert exchange(connection, request).startswith(b"HTTP/1.1 200 OK")


def test_the_request_body_is_drained_when_a_push_is_refused(server: Server) -> None:
    begun = push_body([FORBIDDEN], bytes(600_000), "report-status")
    connection = connect(server, begun, len(begun) + 2_400_000)
    with connection:
        answer = b""
        while b"ng refs/changes/1" not in answer:
            answer += connection.recv(65_536)
        assert not answer.endswith(b"0\r\n\r\n")
        connection.sendall(bytes(2_400_000))
        while piece := connection.recv(65_536):
            answer += piece
        assert answer.endswith(b"0\r\n\r\n")
