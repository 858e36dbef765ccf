"""Tests the TLS-specific behavior of the HTTP server.
Other client behavior is tested in ``test_connection.py``."""

import asyncio
import ssl
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from api.server.tls import TlsLayer
from node.common.crypto.tls import POLL_S, ServerCertificate
from node.common.net.bulk import tls
from tests.support.in_process.front_end import QUICK, Client, serving
from tests.support.values.certificates import certify

ASK = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"


async def test_new_connections_use_a_new_certificate_and_old_connections_stay_open(
    tmp_path: Path,
) -> None:
    async with serving(tmp_path, replace(QUICK, keep_alive_s=60), tls=True) as server:
        old = await server.connect()
        await old.send(ASK)
        assert (await old.answer())[0] == 200
        public, _ = certify(tmp_path, timedelta(days=91))
        await asyncio.sleep(POLL_S)
        with pytest.raises(ssl.SSLCertVerificationError):
            await server.connect()
        server.tls = ssl.create_default_context(cafile=public)
        for client in (await server.connect(), old):
            await client.send(ASK)
            assert (await client.answer())[0] == 200
            client.writer.close()


async def test_a_plain_http_client_is_told_to_use_https(tmp_path: Path) -> None:
    async with serving(tmp_path, tls=True) as server:
        server.tls = None
        status, received = await server.say(ASK)
    assert status == 400
    assert b"use https://" in received


async def test_an_unfinished_handshake_holds_a_connection_slot_until_it_times_out(
    tmp_path: Path,
) -> None:
    async with serving(tmp_path, replace(QUICK, connections_max=8), tls=True) as server:
        silent = [
            Client(*await asyncio.open_connection("127.0.0.1", server.port)) for _ in range(8)
        ]
        for each in silent:
            await each.send(b"\x16\x03\x01")
        assert (await server.say(ASK))[0] == 503
        await asyncio.sleep(QUICK.header_timeout_s)
        for each in silent:
            await each.until_closed()
        client = await server.connect()
        await client.send(ASK)
        assert (await client.answer())[0] == 200
        client.writer.close()


async def test_a_client_that_never_reads_tls_replies_is_disconnected(tmp_path: Path) -> None:
    class Full(asyncio.Transport):
        aborted = False

        def get_write_buffer_size(self) -> int:
            return tls.UNREAD_BYTES_MAX + 1

        def abort(self) -> None:
            self.aborted = True

    incoming = ssl.MemoryBIO()
    outgoing = ssl.MemoryBIO()
    transport = Full()
    client = ssl.create_default_context().wrap_bio(incoming, outgoing, server_hostname="localhost")
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    layer = TlsLayer(ServerCertificate(*certify(tmp_path)).context, asyncio.Protocol())
    layer.connection_made(transport)
    layer.data_received(outgoing.read())
    assert transport.aborted
