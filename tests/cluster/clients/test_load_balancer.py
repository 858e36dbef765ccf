"""Tests the HAProxy configuration from docs/run/scaling.md with real nodes."""

import json
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from node.cli.client.rest import NodeSilent, get
from tests import ROOT
from tests.support.cluster.harness import git
from tests.support.cluster.machines import Machines
from tests.support.fakes.command_cluster import base_port
from tests.support.waiting import wait

PAGE = ROOT / "docs/run/scaling.md"


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("haproxy"), reason="haproxy is not installed")
def test_clients_of_the_load_balancer_do_not_notice_a_stopped_node(tmp_path, monkeypatch):
    ca = str(tmp_path / "cert.pem")
    machines = Machines(tmp_path, access="tokens")
    monkeypatch.setenv("SSL_CERT_FILE", ca)
    start = base_port(5)
    https, ssh, *behind = range(start, start + 5)
    (config,) = (block for block in PAGE.read_text().split("```") if "listen https" in block)
    config = config.replace(" :443", f" 127.0.0.1:{https}").replace(" :3021", f" 127.0.0.1:{ssh}")
    for number, url in enumerate(machines.urls):
        config = config.replace(
            f"git{number + 1}.example.org:443", url.replace("https://localhost", "127.0.0.1")
        )
        config = config.replace(f"git{number + 1}.example.org:3021", f"127.0.0.1:{behind[number]}")
    (tmp_path / "haproxy.cfg").write_text(config.replace("/etc/haproxy/ca.pem", ca))

    def gitquorum(*words):
        return subprocess.check_output(
            [sys.executable, "-m", "node", "-C", machines.folders[0], *words], text=True, timeout=60
        )

    def answers():
        with suppress(NodeSilent):
            return get(f"https://localhost:{https}", "/readyz").ok
        return False

    with ExitStack() as stack:
        stack.callback(machines.close)
        for number in range(3):
            machines.start(
                number,
                GITQUORUM_SSH_PORT=str(behind[number]),
                GITQUORUM_TRUSTED_PROXIES='["127.0.0.1"]',
            )
        wait(machines.ready, 60, "three nodes are ready")
        token = json.loads(gitquorum("user", "add", "ada", "--admin", "--json"))["token"]
        gitquorum("repo", "create", "ada/web")
        log = stack.enter_context(open(tmp_path / "haproxy.log", "w"))
        haproxy = stack.enter_context(
            subprocess.Popen(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"], stderr=log)
        )
        stack.callback(haproxy.kill)
        wait(answers, 30, "HAProxy listens")
        git("init", "--quiet", "work", cwd=tmp_path)
        machines.stop(2)
        for number in range(4):
            git("commit", "--allow-empty", "--message", str(number), cwd=tmp_path / "work")
            url = f"https://ada:{token}@localhost:{https}/ada/web.git"
            assert (
                "committed on 2/3"
                in git("push", url, "HEAD:main", cwd=tmp_path / "work", GIT_SSL_CAINFO=ca).err
            )
            with socket.create_connection(("127.0.0.1", ssh), 30) as connection:
                connection.sendall(b"SSH-2.0-test\r\n")
                assert connection.recv(8) == b"SSH-2.0-"
        wait(
            lambda: "ssh/node-3 is DOWN" in Path(log.name).read_text(),
            30,
            "the health check notices",
        )
