"""Tests requests to a webhook receiver over real sockets."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.service.delivery.receivers import HttpReceivers
from tests.support.fakes.hooks import HttpReceiver
from tests.support.values.certificates import certify


@pytest.fixture
async def receivers() -> AsyncIterator[HttpReceivers]:
    made = HttpReceivers()
    yield made
    await made.close()


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
async def test_requests_use_no_redirect_proxy_or_cookie(
    status: int, receivers: HttpReceivers, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        HttpReceiver() as trap,
        HttpReceiver(lambda posted: (status, {"Location": trap.url, "Set-Cookie": "a=b"})) as real,
    ):
        monkeypatch.setenv("http_proxy", trap.url)
        monkeypatch.setenv("no_proxy", "")
        for _ in range(2):
            reception = await receivers.post(
                f"http://localhost:{real.port}/a%7e/../b?c=%2F", {}, b"{}"
            )
            assert reception.ok is False
            assert reception.status == status
            assert "redirects" in reception.summary
        assert trap.connections == 0
        assert [(each.url, each.headers.get("Cookie")) for each in real.posted] == [
            ("/a%7e/../b?c=%2F", None)
        ] * 2


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (
            b"HTTP/1.1 200 private\r\nContent-Length: 9999999999\r\n\r\nprivate",
            "the receiver answered 200",
        ),
        (b"SSH-2.0-private\r\n", "the receiver did not send an HTTP response"),
        (
            b"HTTP/1.1 200 OK\r\nX: " + b"private" * 5000,
            "the receiver did not send an HTTP response",
        ),
        (b"HTTP/1.1 100 Continue\r\n\r\n", "the receiver did not answer within 0.2 s"),
    ],
    ids=["endless body", "no HTTP", "endless header", "hangs"],
)
async def test_a_delivery_summary_reveals_only_the_status_code_of_the_response(
    answer: bytes, said: str
) -> None:
    writers = []

    def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        writer.write(answer)

    receivers = HttpReceivers(0.2 if "within" in said else 60)
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        reception = await receivers.post(
            f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/s3cr3t", {}, b"{}"
        )
        await receivers.close()
        for writer in writers:
            writer.close()
    assert reception.summary == said


async def test_a_connection_error_does_not_reveal_the_url(receivers: HttpReceivers) -> None:
    with HttpReceiver() as receiver:
        assert (
            await receivers.post(f"https://127.0.0.1:{receiver.port}/s3cr3t", {}, b"")
        ).status == 0
        receiver.leave()
        assert (
            await receivers.post(f"{receiver.url}/s3cr3t", {}, b"")
        ).summary == "the connection to the receiver failed"


async def test_nothing_is_sent_to_a_receiver_with_an_untrusted_certificate(
    receivers: HttpReceivers, tmp_path: Path
) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    served = []
    context.load_cert_chain(*certify(tmp_path))
    async with await asyncio.start_server(
        lambda *streams: served.append(streams), "127.0.0.1", 0, ssl=context
    ) as server:
        reception = await receivers.post(
            f"https://localhost:{server.sockets[0].getsockname()[1]}/", {}, b"{}"
        )
        await asyncio.sleep(0.05)  # the server closes its side
    assert "certificate is not trusted" in reception.summary
    assert served == []


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        ("120", 120),
        ("9" * 400, 3600),
        ("9" * 5000, 0),
        ("Sun, 06 Nov 1994 08:51:07 GMT", 90),
        ("Sunday, 06-Nov-94 08:51:07 GMT", 90),
        ("Sun, 06 Nov 1994 08:00:00 GMT", 0),
        ("Sun, 06 Nov 99999 08:00:00 GMT", 0),
        ("-5", 0),
        ("nan", 0),
    ],
    ids=lambda value: str(value)[:30],
)
async def test_the_retry_after_header_may_contain_seconds_or_a_date(
    receivers, monkeypatch, value, seconds
):
    now = datetime(1994, 11, 6, 8, 49, 37, tzinfo=UTC)
    monkeypatch.setattr("urllib3.util.retry.time", SimpleNamespace(time=now.timestamp))
    with HttpReceiver(lambda posted: (503, {"Retry-After": value})) as receiver:
        reception = await receivers.post(receiver.url, {}, b"{}")
    assert reception.status == 503
    assert reception.retry_after_s == seconds
