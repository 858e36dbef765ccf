"""Tests the metrics port and its responses to scrapes."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.cli.deploy.local.sockets import free_ports
from node.runtime.telemetry import port, scrapes
from node.runtime.telemetry.port import MetricsPort
from node.runtime.telemetry.scrapes import Scrapes
from node.runtime.telemetry.text import Reading
from tests.support.fakes.service import make_config
from tests.support.in_process.front_end import Client
from tests.support.metrics import Figures


async def text() -> bytes:
    return b"figures\n"


@pytest.fixture
async def number() -> AsyncIterator[int]:
    (free,) = free_ports(1)
    async with MetricsPort(text, lambda role: role == "read").open("127.0.0.1", free):
        yield free


async def say(number: int, request: bytes) -> tuple[int, bytes]:
    client = Client(*await asyncio.open_connection("127.0.0.1", number))
    client.writer.write(request)
    return await client.until_closed()


@pytest.mark.parametrize(
    ("line", "status", "end"),
    [
        (b"GET /metrics", 200, b"figures\n"),
        (b"HEAD /metrics", 200, b"\r\n\r\n"),
        (b"GET /livez", 200, b"alive\n"),
        (b"GET /readyz", 200, b"\nready\n"),
        (b"GET /readyz?role=write", 503, b"not ready\n"),
        (b"GET /readyz?role=writ", 404, b"role=write\n"),
        (b"GET /repos", 404, b"role=write\n"),
        (b"POST /metrics", 405, b"use GET\n"),
        (b"\xff\x00", 405, b"use GET\n"),
    ],
)
async def test_the_port_serves_only_metrics_and_health_checks(
    number: int, line: bytes, status: int, end: bytes
) -> None:
    got, answer = await say(number, line + b" HTTP/1.1\r\nHost: a\r\n\r\n")
    assert got == status
    assert answer[-len(end) :] == end


async def test_a_client_is_disconnected_if_it_sends_endless_headers(number: int) -> None:
    assert await say(number, b"GET /metrics HTTP/1.1\r\nX: " + b"a" * 100_000) == (0, b"")


@pytest.mark.long
async def test_silent_clients_are_disconnected_without_blocking_scrapes(
    number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(port, "CONNECTION_S", 2.0)
    silent = [
        Client(*await asyncio.open_connection("127.0.0.1", number))
        for _ in range(3 * port.CONNECTIONS_MAX)
    ]
    assert (await say(number, b"GET /metrics HTTP/1.1\r\n\r\n"))[0] == 200
    endings = await asyncio.gather(*(client.until_closed() for client in silent))
    assert endings == [(0, b"")] * len(silent)


async def test_an_error_is_reported_if_the_port_is_in_use(number: int) -> None:
    with pytest.raises(OSError, match=f"127.0.0.1:{number}.*set another metrics_port"):
        async with MetricsPort(text, bool).open("127.0.0.1", number):
            pass


async def test_scrapes_within_one_second_share_a_response(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scrapes, "KEEP_S", 60.0)
    reads = []

    def source() -> Iterator[Reading]:
        reads.append(1)
        yield Reading("alarms", 7)

    with closing(Scrapes(make_config(tmp_path), [source])) as made:
        (only,) = set(await asyncio.gather(*(made.text() for _ in range(20))))
    assert Figures(only)("alarms") == 7
    assert len(reads) == 1


async def test_a_hanging_disk_delays_a_scrape_only_briefly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A scrape waits only briefly for the disk, and then omits the disk metrics (W2)."""
    hangs = threading.Event()
    looks = []
    monkeypatch.setattr(scrapes, "hardware", lambda *_: (looks.append(1), hangs.wait(30), [])[2])
    monkeypatch.setattr(scrapes, "DISK_WAIT_S", 0.05)
    monkeypatch.setattr(scrapes, "KEEP_S", 0.0)
    with closing(Scrapes(make_config(tmp_path), [lambda: [Reading("alarms", 7)]])) as made:
        try:
            for _ in range(3):
                now = Figures(await made.text())
                assert now("alarms") == 7
                assert "disk_free_bytes" not in now
        finally:
            hangs.set()
    assert len(looks) == 1, "one thread hangs, not one for each scrape"


async def test_a_blocked_event_loop_shows_in_the_delay_metric(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scrapes, "KEEP_S", 0.0)
    with closing(Scrapes(make_config(tmp_path), [])) as made:
        await made.text()
        time.sleep(scrapes.SLEEP_S + 0.3)  # noqa: ASYNC251
        await asyncio.sleep(0.01)
        assert Figures(await made.text())("loop_delay_seconds_sum") >= 0.3


async def test_only_work_on_the_event_loop_counts_as_its_cpu_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def work() -> None:
        end = time.thread_time() + 0.05
        while time.thread_time() < end:
            pass

    monkeypatch.setattr(scrapes, "KEEP_S", 0.0)
    with closing(Scrapes(make_config(tmp_path), [])) as made:
        before = Figures(await made.text())("loop_cpu_seconds_total")
        work()
        await asyncio.to_thread(work)
        after = Figures(await made.text())("loop_cpu_seconds_total")
    assert after >= before + 0.05
    assert after <= time.thread_time()
