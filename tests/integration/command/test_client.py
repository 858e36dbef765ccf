"""Tests CLI requests to a node over TLS."""

import asyncio
from pathlib import Path

import pytest

from node.command.client import NodeSilent, first_alive, get
from node.command.output import CommandError
from tests.support.in_process.front_end import serving


async def test_the_cli_rejects_an_untrusted_tls_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving(tmp_path, tls=True) as server:
        url = f"https://localhost:{server.port}"
        with pytest.raises(NodeSilent, match=r"its certificate is not accepted: .*SSL_CERT_FILE"):
            await asyncio.to_thread(get, url, "/livez")
        with pytest.raises(CommandError, match="its certificate is not accepted"):
            await asyncio.to_thread(first_alive, [url, "https://localhost:1"])
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
        assert (await asyncio.to_thread(get, url, "/livez")).ok
