"""Requests to issuers, buckets and webhooks go through the proxy that the environment names.
All hosts are on loopback."""

import asyncio
import socket
import ssl
from base64 import b64encode
from contextlib import suppress
from datetime import timedelta

import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from structlog.testing import capture_logs

from node.common.net.proxies import BadProxy, proxy_options
from node.common.ports.errors import BucketFailed
from node.service.delivery.receivers import HttpReceivers
from node.storage.lfs.bucket import S3Bucket
from tests.support.fakes.issuer import issuer
from tests.support.fakes.s3 import bucket
from tests.support.in_process.company import World
from tests.support.in_process.runtime import A, InProcessCluster
from tests.support.in_process.site import site, words
from tests.support.values.certificates import certify


class Proxy:
    """Serves one user, and connects every host to loopback."""

    def __init__(self):
        self.hosts = []
        self.port = 0
        self.tasks = []
        self.refusal = 0

    def url(self, password="p%40ss"):
        return f"http://node:{password}@127.0.0.1:{self.port}"

    async def serve(self, reader, writer):
        self.tasks.append(asyncio.current_task())
        head = await reader.readuntil(b"\r\n\r\n")
        method, target = head.decode().split()[:2]
        host, port = (target if method == "CONNECT" else target.split("/")[2]).split(":")
        if b"Proxy-Authorization: Basic " + b64encode(b"node:p@ss") not in head:
            writer.write(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
            return writer.close()
        self.hosts.append(host)
        if self.refusal:
            writer.write(b"HTTP/1.1 %d Refused\r\nContent-Length: 0\r\n\r\n" % self.refusal)
            return writer.close()
        answers, requests = await asyncio.open_connection("127.0.0.1", int(port))
        if method == "CONNECT":
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        else:
            requests.write(head)
        return await asyncio.gather(relay(reader, requests), relay(answers, writer))


async def relay(reader, writer):
    with suppress(ConnectionError):
        while piece := await reader.read(65536):
            writer.write(piece)
    writer.close()


@pytest.fixture(autouse=True)
def _no_proxy_settings(monkeypatch):
    for name in ("https_proxy", "http_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.fixture
def tls(tmp_path, monkeypatch):
    """Returns a server's context for the host ``login.test``, which resolves to loopback and which
    clients trust."""
    certificate, key = certify(tmp_path, timedelta(days=1), "login.test")
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    resolve = socket.getaddrinfo
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda _, *rest, **more: resolve("127.0.0.1", *rest, **more)
    )
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key)
    return context


@pytest_asyncio.fixture
async def proxy(monkeypatch):
    made = Proxy()
    async with await asyncio.start_server(made.serve, "127.0.0.1", 0) as server:
        made.port = server.sockets[0].getsockname()[1]
        monkeypatch.setenv("HTTPS_PROXY", made.url())
        yield made
        await asyncio.gather(*made.tasks)


async def test_a_sign_in_reaches_the_issuer_through_the_proxy(tmp_path, monkeypatch, proxy, tls):
    async with issuer(tls=tls) as corp:
        issuers = [
            {
                "name": "corp",
                "url": corp.url,
                "audience": "gitquorum",
                "client_id": "web",
                "create_accounts": True,
            }
        ]
        async with site(tmp_path, issuers=issuers, public_url="https://example.org/git") as here:
            corp.user_info = {"sub": "00u1", "preferred_username": "bob"}
            browser = World(here, corp).browser()
            await browser.sign_in()
            # For the keys, and for the code.
            assert await browser.account() == "bob"
            assert proxy.hosts == ["login.test"] * 2
            monkeypatch.setenv("HTTPS_PROXY", proxy.url("wrong-password"))
            with capture_logs() as logged:
                refused = words(await browser.sign_in())
            assert "407" in refused
            assert "wrong-password" not in f"{refused}{logged}"
            monkeypatch.setenv("NO_PROXY", ".test")
            assert (await browser.sign_in()).status == 303
            assert len(proxy.hosts) == 2


async def test_a_node_reaches_its_bucket_through_the_proxy(monkeypatch, proxy, tls):
    with bucket(tls) as server:
        settings = {**server.settings, "lfs_endpoint": f"https://login.test:{server.server_port}"}
        store = S3Bucket(InProcessCluster((A,), **settings).config(A))
        try:
            await store.check()
            assert set(proxy.hosts) == {"login.test"}
            assert len(server.objects) == 1
            for address, said in (
                (proxy.url("wrong"), "HTTPS_PROXY answers 407"),
                ("socks5://127.0.0.1:1", "must have the form"),
            ):
                monkeypatch.setenv("HTTPS_PROXY", address)
                with pytest.raises(BucketFailed, match=said):
                    await store.check()
            monkeypatch.setenv("NO_PROXY", "login.test")
            proxy.hosts.clear()
            await store.check()
            assert not proxy.hosts
        finally:
            await store.close()


@pytest.mark.parametrize("scheme", ["https", "http"])
async def test_a_webhook_uses_only_the_proxy_unless_no_proxy_lists_its_receiver(
    monkeypatch, proxy, tls, scheme
):
    async def receive(request):
        with_password.append("Proxy-Authorization" in request.headers)
        return web.Response(status=204)

    with_password = []
    receivers = HttpReceivers()
    server = RawTestServer(receive)
    await server.start_server(ssl=tls if scheme == "https" else None)
    url = f"{scheme}://login.test:{server.port}/private"
    variable = f"{scheme.upper()}_PROXY"
    try:
        monkeypatch.setenv(variable, proxy.url())
        assert (await receivers.post(url, {}, b"{}")).status == 204
        assert proxy.hosts == ["login.test"]
        for address, said in (
            ("socks5://node:hunter2@127.0.0.1", "must have the form"),
            (proxy.url("hunter2"), "407"),
        ):
            monkeypatch.setenv(variable, address)
            failure = (await receivers.post(url, {}, b"{}")).summary
            assert said in failure
            assert not any(secret in failure for secret in ("hunter2", "private"))
        monkeypatch.setenv("NO_PROXY", "login.test")
        assert (await receivers.post(url, {}, b"{}")).status == 204
        assert with_password == [scheme == "http", False]  # this proxy passes all headers on
    finally:
        await receivers.close()
        await server.close()


@pytest.mark.parametrize("scheme", ["https", "http"])
@pytest.mark.parametrize("status", [403, 502, 503])
async def test_a_webhook_does_not_bypass_a_proxy_that_refuses_or_fails(
    monkeypatch, proxy, tls, scheme, status
):
    async def receive(request):
        received.append(request.path)
        return web.Response(status=204)

    received = []
    receivers = HttpReceivers()
    server = RawTestServer(receive)
    await server.start_server(ssl=tls if scheme == "https" else None)
    monkeypatch.setenv(f"{scheme.upper()}_PROXY", proxy.url())
    proxy.refusal = status
    try:
        reception = await receivers.post(f"{scheme}://login.test:{server.port}/", {}, b"{}")
    finally:
        await receivers.close()
        await server.close()
    assert proxy.hosts == ["login.test"]
    assert not received
    assert not reception.ok
    assert "NO_PROXY" in reception.summary


@pytest.mark.parametrize(
    ("url", "no_proxy", "proxied"),
    [
        ("https://a.example.org", "", True),
        ("http://a.example.org", "", False),
        ("https://localhost", "", False),
        ("https://a.example.org", "*", False),
        ("https://a.example.org", "other, Example.org", False),
        ("https://a.example.org", "*.example.org", False),
        ("https://badexample.org", "example.org", True),
        ("https://a.example.org", "a.example.org:443", False),
        ("https://a.example.org:8443", "a.example.org:443", True),
        ("https://192.0.2.7", "192.0.2.0/24", False),
        ("https://192.0.2.7", "198.51.100.0/24,::1", True),
        ("https://[2001:db8::1]:9000", "[2001:db8::1]:9000", False),
    ],
)
def test_no_proxy_lists_hosts_domains_ports_and_networks(monkeypatch, url, no_proxy, proxied):
    monkeypatch.setenv("https_proxy", "127.0.0.1:3128")
    monkeypatch.setenv("no_proxy", no_proxy)
    assert proxy_options(url) == ({"proxy": "http://127.0.0.1:3128"} if proxied else {})


def test_the_refusal_of_a_proxy_setting_does_not_reveal_its_password(monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "http://node:hunter2/x@127.0.0.1:3128")
    with pytest.raises(BadProxy) as refused:
        proxy_options("https://example.org")
    assert "hunter2" not in str(refused.value)
