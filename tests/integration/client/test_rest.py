"""Tests CLI requests to a node over TLS, and the reuse of connections."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from node.client.errors import CommandError
from node.client.rest import Connection, NodeSilent, first_alive, get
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
