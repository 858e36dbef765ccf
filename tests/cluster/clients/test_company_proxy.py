"""A laptop whose network has a proxy reaches a remote cluster through it, and a local one
directly."""

import json
import os
import socket
import subprocess
import sys
from base64 import b64encode
from contextlib import suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from urllib.parse import urlsplit

import pytest

from node.cli.client.errors import Exit
from node.cli.deploy.local.home import BrokerChoice, Cluster, Home
from tests.longruns.mirrors.proxy import relay
from tests.support.cluster.machines import Machines
from tests.support.fakes.canned_server import Server, answering
from tests.support.waiting import wait

USER_INFO = "ada:p%40ss"
AUTHORIZATION = b"Basic " + b64encode(b"ada:p@ss")


class Proxy(ThreadingTCPServer):
    """Wants a password, and leads every request to one port on loopback."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Request)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.with_password = self.url.replace("//", f"//{USER_INFO}@")
        self.upstream_port = 0
        self.requests: list[str] = []


class _Request(StreamRequestHandler):
    rbufsize = 0

    def handle(self) -> None:
        method, target, version = self.rfile.readline().decode().split()
        headers = b"".join(iter(self.rfile.readline, b"\r\n"))
        self.server.requests.append(f"{method} {target}")
        if AUTHORIZATION not in headers:
            self.wfile.write(
                b"HTTP/1.1 407 Proxy Authentication Required\r\nProxy-Authenticate: Basic\r\n"
                b"Connection: close\r\nContent-Length: 0\r\n\r\n"
            )
            return
        address = ("127.0.0.1", self.server.upstream_port)
        with socket.create_connection(address) as upstream, suppress(OSError):
            if method == "CONNECT":
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            else:
                first = f"{method} {urlsplit(target).path} {version}\r\n"
                upstream.sendall(first.encode() + headers + b"\r\n")
            relay(self.connection, upstream)


@pytest.fixture
def proxy():
    with Proxy() as server:
        Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def shell(tmp_path):
    """Runs a line in the shell of a user whose folder needs quotes."""
    home = tmp_path / 'Jörg\'s "own" \\ $folder'
    home.mkdir()
    program = tmp_path / "gitquorum"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m node "$@"\n')
    program.chmod(0o755)
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "HOME": str(home),
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GITQUORUM_SYSTEM_ROOT": str(home),
    }

    def run(line, code=Exit.OK, **more):
        done = subprocess.run(
            ["sh", "-ec", line],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            cwd=home,
            env=environment | more,
        )
        assert done.returncode == code, done.stdout + done.stderr
        assert "p%40ss" not in done.stdout + done.stderr
        return done.stderr if code else done.stdout

    return run


@pytest.fixture
def node():
    """A fake node without access control."""
    who = {"access": "open", "name": "anyone", "account": None, "may": "all"}
    with answering(Server(otherwise=lambda asked: (200, {}, {}))) as server:
        server.answer("GET /livez", 200, {"status": "alive"})
        server.answer("GET /whoami", 200, who | {"cluster_admin": True, "ends": None})
        yield server


@pytest.mark.long
def test_commands_and_git_use_the_proxy_of_a_login(tmp_path, monkeypatch, request, proxy, shell):
    ca = tmp_path / "cert.pem"
    monkeypatch.setenv("SSL_CERT_FILE", str(ca))
    machines = Machines(tmp_path, access="tokens", count=1)
    request.addfinalizer(machines.close)
    machines.start(0)
    wait(machines.ready, 90, "the node is ready")
    url = machines.urls[0]
    proxy.upstream_port = urlsplit(url).port
    added = shell(f"gitquorum -C {machines.folders[0]} user add ada --admin --json")
    login = f"echo {json.loads(added)['token']} | gitquorum login {url} --ca-file {ca}"

    refusal = shell(f"{login} --proxy {proxy.url}", Exit.UNAVAILABLE)
    assert f"through the proxy {proxy.url}" in refusal
    assert "407" in refusal
    for line in (
        f"{login} --proxy {proxy.with_password}",
        "gitquorum selfcheck",
        f"git clone -q {url}/ada/gitquorum-selfcheck.git",
    ):
        proxy.requests.clear()
        shell(line)
        assert set(proxy.requests) == {f"CONNECT {urlsplit(url).netloc}"}, line


@pytest.mark.long
def test_a_login_keeps_its_proxy_until_it_gets_another(node, proxy, shell):
    proxy.upstream_port = urlsplit(node.url).port
    login = f"gitquorum login {node.url}"
    assert "HTTP 407" in shell(f"{login} --proxy {proxy.url}", Exit.UNAVAILABLE)
    shell(f"{login} --proxy {proxy.url}", http_proxy=proxy.with_password)
    assert f"through the proxy {proxy.url}" in shell(login)
    proxy.requests.clear()
    shell("gitquorum whoami")
    assert proxy.requests == [f"GET {node.url}/whoami"]

    proxy.requests.clear()
    shell(f"{login} --proxy ''; git ls-remote {node.url}/a/b.git || :", http_proxy=proxy.url)
    assert proxy.requests == []


@pytest.mark.parametrize(
    "setting", ["export http_proxy={}", "export ALL_PROXY={}", "git config --global http.proxy {}"]
)
def test_git_reaches_a_local_cluster_directly_after_env(tmp_path, node, proxy, shell, setting):
    home = Home(tmp_path / "cluster")
    home.save(
        Cluster("local", (home.local_node("node-1", urlsplit(node.url).port),), BrokerChoice())
    )
    read = f"git ls-remote {node.url}/a/b.git || :"
    shell(f"{setting.format(proxy.url)}; {read}")
    assert proxy.requests

    proxy.requests.clear()
    env = f'eval "$(gitquorum -C {home.folder} env)"'
    line = f"{setting.format(proxy.url)}; {env}; {env}; {read}; echo $no_proxy"
    assert shell(line, NO_PROXY=".corp") == ".corp,127.0.0.1,localhost\n"
    assert proxy.requests == []
