"""Tests CLI requests to a node over TLS, and the reuse of connections."""

import asyncio
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import unquote

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.rest import Connection, NodeSilent, certificate_of, first_alive, get, request
from tests.support.in_process.front_end import serving


async def test_the_cli_rejects_an_untrusted_tls_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving(tmp_path, tls=True) as server:
        url = f"https://localhost:{server.port}"
        with pytest.raises(NodeSilent, match=r"certificate .*SSL_CERT_FILE"):
            await asyncio.to_thread(get, url, "/livez")
        with pytest.raises(CommandError, match="its certificate"):
            await asyncio.to_thread(first_alive, [url, "https://localhost:1"])
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
        assert (await asyncio.to_thread(get, url, "/livez")).ok


async def test_an_untrusted_certificate_can_be_fetched(tmp_path: Path) -> None:
    async with serving(tmp_path, tls=True) as server:
        url = f"https://localhost:{server.port}"
        served = await asyncio.to_thread(certificate_of, url, 30, verify=False)
    assert ssl.DER_cert_to_PEM_cert(served) in (tmp_path / "cert.pem").read_text()


@contextmanager
def answering_once(answer):
    """Yields a server's URL, and a future for the request that it receives."""

    def serve():
        with listener.accept()[0] as peer:
            received = peer.recv(4096)
            peer.sendall(answer)
        return received

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as server:
        listener.settimeout(30)
        yield f"http://127.0.0.1:{listener.getsockname()[1]}", server.submit(serve)


@pytest.mark.parametrize("answer", [b"", b'HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{"a":'])
def test_a_write_whose_answer_is_lost_or_cut_short_may_have_taken_effect(answer) -> None:
    with answering_once(answer) as (url, _), pytest.raises(NodeSilent) as silent:
        request(url, "DELETE", "/repos/acme/web")
    assert silent.value.sent


def test_a_write_without_a_connection_was_not_sent() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with pytest.raises(NodeSilent) as silent:
            request(f"http://127.0.0.1:{unused.getsockname()[1]}", "DELETE", "/repos/acme/web")
    assert not silent.value.sent


def test_dots_in_an_argument_never_name_another_resource() -> None:
    with answering_once(b"HTTP/1.1 404 Not Found\r\n\r\n") as (url, received):
        request(url, "DELETE", "/users/ada/.a/./tokens/..?to=1")
    assert unquote(received.result().decode().split()[1]) == "/users/ada/.a/./tokens/..?to=1"


def test_a_redirect_is_not_followed() -> None:
    with answering_once(b"HTTP/1.1 307 Moved\r\nLocation: /other\r\n\r\n") as (url, _):
        assert get(url, "/repos").location == "/other"


@pytest.mark.parametrize(
    "body", [None, bytes(32 * 1024**2)], ids=["while idle", "before it has read the body"]
)
def test_an_answer_counts_and_the_connection_reopens_if_the_server_closes_it(body) -> None:
    def answer_and_close():
        with listener.accept()[0] as peer:
            peer.recv(4096)
            peer.sendall(b"HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno")

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as server:
        listener.settimeout(30)
        with closing(Connection(f"http://127.0.0.1:{listener.getsockname()[1]}", 30)) as connection:
            for _ in range(2):
                closed = server.submit(answer_and_close)
                with connection.request("PUT", "/", {}, body) as response:
                    assert response.status == 413
                    assert response.read() == b"no"
                closed.result()
