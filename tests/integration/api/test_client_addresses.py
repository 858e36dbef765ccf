"""The log names the client behind a trusted proxy, on every port and also on the node that a
request is forwarded to."""

import asyncio
import socket
import ssl
from contextlib import closing

import aiohttp
import asyncssh
import pytest
from structlog.testing import capture_logs

from api.ssh import listener
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.front_end import Client, serving
from tests.support.in_process.ssh_listener import ssh_site, started, wait_for

PROXY = "127.0.0.1"
STRANGER = "127.0.0.2"
CLIENT = "192.0.2.7"
HEADER = b"PROXY TCP4 192.0.2.7 127.0.0.1 1 2\r\n"
ASK = (
    b"GET /livez HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 198.51.100.1\r\nConnection: close\r\n\r\n"
)


def connected(port, source, header=b""):
    made = socket.create_connection(("127.0.0.1", port), source_address=(source, 0))
    made.sendall(header)
    return made


async def echo_address(scope, receive, send):
    if scope["type"] == "lifespan":
        for event in ("startup", "shutdown"):
            await receive()
            await send({"type": f"lifespan.{event}.complete"})
        return
    await send(
        {
            "type": "http.response.start",
            "status": 200,
            "headers": [(b"client", scope["client"][0].encode())],
        }
    )
    await send({"type": "http.response.body"})


@pytest.mark.parametrize("tls", [False, True])
async def test_only_a_trusted_proxy_can_name_a_client(tmp_path, tls):
    async def seen(source, header, request=ASK):
        options = {"ssl": server.tls, "server_hostname": "localhost"} if tls else {}
        try:
            client = Client(
                *await asyncio.open_connection(
                    sock=connected(server.port, source, header), **options
                )
            )
        except ssl.SSLError, ConnectionError:
            return ""
        await client.send(request)
        return (
            (await client.until_closed())[1].partition(b"client: ")[2].partition(b"\r")[0].decode()
        )

    async with serving(tmp_path, app=echo_address, tls=tls, trusted_proxies=[PROXY]) as server:
        assert await seen(PROXY, b"") == "198.51.100.1"
        assert await seen(PROXY, HEADER) == CLIENT, (
            "a proxy that passes TLS through also passes the client's own headers"
        )
        assert await seen(PROXY, b"", ASK.replace(b"X-Forwarded-For", b"X")) == PROXY
        assert await seen(STRANGER, b"") == STRANGER
        assert await seen(PROXY, HEADER + HEADER) == ""
        with capture_logs() as lines:
            assert await seen(PROXY, b"PROXY nonsense\r\n") == ""
            assert await seen(STRANGER, HEADER) == ""
        reasons = {
            line["address"]: line["reason"]
            for line in lines
            if line["event"] == "proxy header refused"
        }
        assert "TCP client" in reasons[PROXY]
        assert "trusted_proxies" in reasons[STRANGER]
        unfinished = Client(
            *await asyncio.open_connection(sock=connected(server.port, PROXY, HEADER[:-1]))
        )
        assert await unfinished.until_closed() == (0, b"")


async def test_failed_sign_ins_reads_and_limits_use_the_clients_address(tmp_path):
    async def status(path, client=CLIENT, method="GET", data=None, **headers):
        sent = {
            "X-Forwarded-For": client,
            **{name.replace("_", "-"): value for name, value in headers.items()},
        }
        async with session.request(method, url + path, headers=sent, data=data) as answer:
            return answer.status

    settings = {"trusted_proxies": [PROXY], "client_requests_per_s": 1}
    async with forwarding_site(tmp_path, **settings) as site, aiohttp.ClientSession() as session:
        ada = await site.account("ada")
        await site.create("ada/web")
        url = site.url((await site.places("ada/web"))[0])
        refs = "/ada/web.git/info/refs?service=git-upload-pack"
        with capture_logs() as lines:
            assert await status(refs, Authorization=f"Bearer {ada.token}") == 200
            assert await status(refs) == 401
            for path in (refs, "/whoami", "/repos/ada/web", "/api/v3/user", "/ada/web/raw/main/a"):
                assert await status(path, Authorization="Bearer gqt_wrong") == 401
            assert await status("/repos/ada/web", Private_Token="gqt_wrong") == 401
            assert (
                await status(
                    "/-/sign-in",
                    CLIENT,
                    "POST",
                    {"token": "gqt_wrong"},
                    Origin=url,
                    Accept="text/html",
                )
                == 422
            )
        events = [line["event"] for line in lines if line.get("address") == CLIENT]
        assert events.count("access") == 1
        assert events.count("sign-in failed") == 7
        assert events.count("request") == 6
        assert site.forwarded
        assert not any(secret in str(lines) for secret in ("gqt_wrong", f"'address': '{PROXY}'"))
        assert 429 in [
            await status("/repos/ada/web", f"2001:db8::{number}") for number in range(40)
        ]
        assert await status("/repos/ada/web", "2001:db8:1::1") == 401


@pytest.mark.long
async def test_large_files_and_forms_work_at_a_second_address_also_if_the_request_is_forwarded(
    tmp_path,
):
    async with (
        forwarding_site(tmp_path, public_url="https://git.example.org") as site,
        aiohttp.ClientSession() as session,
    ):
        ada = await site.account("ada")
        await site.create("ada/web")
        url = site.url((await site.places("ada/web"))[0])
        batch = {"operation": "upload", "objects": [{"oid": "1" * 64, "size": 1}]}
        for headers, expected in (
            ({}, url),
            ({"X-Forwarded-For": CLIENT}, "https://git.example.org"),
        ):
            sent = {
                "Authorization": f"Bearer {ada.token}",
                "Content-Type": "application/vnd.git-lfs+json",
                **headers,
            }
            async with session.post(
                f"{url}/ada/web.git/info/lfs/objects/batch", json=batch, headers=sent
            ) as answer:
                assert (await answer.json())["objects"][0]["actions"]["upload"]["href"].startswith(
                    f"{expected}/ada/web.git/"
                )
        assert len(site.forwarded) == 2
        for origin, status in (
            (url, 303),
            ("http://git.example.org", 403),
            ("http://127.0.0.1:1", 403),
        ):
            options = {
                "data": {"token": ada.token},
                "headers": {"Origin": origin, "Accept": "text/html"},
            }
            async with session.post(f"{url}/-/sign-in", allow_redirects=False, **options) as answer:
                assert answer.status == status


async def test_ssh_takes_the_address_from_a_trusted_proxy_and_logs_failed_sign_ins(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(listener, "SILENT_S", 0.05)

    async def read(source, header, key="ada"):
        async with here.connect(
            key, sock=connected(here.config.ssh_port, source, header)
        ) as connection:
            await started(connection, "upload-pack")

    def addresses(event):
        return [line["address"] for line in lines if line["event"] == event]

    async with ssh_site(tmp_path, trusted_proxies=[PROXY]) as here:
        with capture_logs() as lines:
            for source, header in ((PROXY, HEADER), (PROXY, b""), (STRANGER, b"")):
                await read(source, header)
            with pytest.raises((asyncssh.Error, ConnectionError)):
                await read(STRANGER, HEADER)
            connected(here.config.ssh_port, PROXY, HEADER).close()
            greeting, silent = await asyncio.open_connection(
                sock=connected(here.config.ssh_port, PROXY)
            )
            with closing(silent):
                assert (await greeting.readline()).startswith(b"SSH-2.0")
            with pytest.raises(asyncssh.PermissionDenied):
                await read(PROXY, HEADER, asyncssh.generate_private_key("ssh-ed25519"))
            await wait_for(lambda: not here.listener.busy())
    assert addresses("access") == [CLIENT, PROXY, STRANGER]
    assert addresses("sign-in failed") == [CLIENT]
