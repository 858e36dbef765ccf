"""Tests on real nodes that an interrupted ``up`` can be rerun, and that no request fails during a
rolling restart."""

import itertools
import os
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from hashlib import sha256
from http.client import HTTPConnection
from threading import Event

import pytest

from node.cli.client import nodes
from node.cli.client.rest import acting_with
from node.cli.command.local.up import UpOptions, up
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import git_credentials, processes, sockets
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import SSH_ABOVE, Home
from node.cli.deploy.local.start import wait_ready
from tests.support.cluster.harness import Cluster, Work, free_port_range, git
from tests.support.fakes.command_cluster import Recorder
from tests.support.interruptions import killed_at_each_step
from tests.support.values.ssh import need, new_key, ssh_command
from tests.support.waiting import wait

pytestmark = [pytest.mark.slow, pytest.mark.long]

BALANCER = """
defaults
  mode tcp
  balance roundrobin
  retries 3
  option redispatch 1
  timeout connect 2s
  timeout client 1m
  timeout server 1m
"""
"""The HAProxy configuration from docs/run/scaling.md. Health checks are removed, so that a stopping
node still gets connections."""


@pytest.mark.parametrize(
    "wanted", [{"nodes": 2}, {"regions": "us:1,eu:1"}], ids=["growth", "regions"]
)
def test_rerunning_an_interrupted_up_command_adds_the_missing_nodes(tmp_path, wanted):
    home = Home(tmp_path / "home")
    usual = {"base_port": free_port_range(2), "broker": "direct", "access": "open"}

    def prepare(_):
        down(home, Recorder(), purge=True)
        if "nodes" in wanted:
            up(home, UpOptions(nodes=1, **usual), Recorder())

    def run(_=None):
        up(home, UpOptions(**wanted, **usual), Recorder())

    with ExitStack() as stack, acting_with(CredentialStore(home)):
        stack.callback(down, home, Recorder())
        for _ in killed_at_each_step(run, prepare=prepare, files=False):
            log_file = home.folder / "node-2" / "log"
            if log_file.exists() and processes.running(home.load().node("2")):
                wait_ready((home.load().node("2"),), 30, "/livez")
            run()
            assert [each["state"] for each in nodes.survey(home.load().nodes[0].url)["nodes"]] == [
                "active",
                "active",
            ]


@pytest.mark.alone
def test_no_request_fails_during_a_rolling_restart(tmp_path, record_property):
    need("ssh", "haproxy")
    settings = {"GITQUORUM_ACCESS": "tokens", "LOGNAME": "ada"}
    cluster = Cluster(tmp_path, "direct", base_port=free_port_range(5), settings=settings)
    with closing(cluster), ExitStack() as stack:
        cluster.cli(
            "up",
            "--nodes",
            "4",
            "--broker",
            "direct",
            "--base-port",
            str(cluster.base_port),
            timeout_s=180,
        )
        places = Home(cluster.home).load().nodes
        load = Load(cluster, cluster.base_port + 4)
        stack.callback(stack.enter_context(balancer(tmp_path, load.port, places)).kill)
        wait(lambda: sockets.connects("127.0.0.1", load.port), 30, "HAProxy listens")
        with ThreadPoolExecutor(len(load.clients)) as pool:
            running = [pool.submit(load.repeat, client) for client in load.clients]
            try:
                for place in places:
                    load.await_round()
                    assert processes.stop([place], 30) == {place.id: "stopped"}
                    cluster.cli("start", place.id, timeout_s=120)
                    wait_ready(places, 60)
                load.await_round()
            finally:
                load.ended.set()
            for each in running:
                each.result()
        record_property("operations", dict(load.done))
        assert not load.failures, "\n".join(load.failures)
        cluster.cli("verify", timeout_s=120)


def balancer(folder, port, places):
    sections = [
        f"listen port-{port + above}\n  bind 127.0.0.1:{port + above}\n"
        + "".join(f"  server {place.id} 127.0.0.1:{place.port + above}\n" for place in places)
        for above in (0, SSH_ABOVE)
    ]
    (folder / "haproxy.cfg").write_text(BALANCER + "".join(sections))
    return subprocess.Popen(
        ["haproxy", "-db", "-f", folder / "haproxy.cfg"], stderr=subprocess.DEVNULL
    )


class Load:
    """Runs clients of every kind through the load balancer. No client retries a failed request."""

    def __init__(self, cluster, port):
        self.port = port
        self.folder = cluster.folder
        self.done = Counter()
        self.failures = []
        self.ended = Event()
        self.clients = (
            self.small_push,
            self.large_push,
            self.ssh_push,
            self.clone,
            self.large_file,
            self.pages,
            self.rest,
        )
        self._token = git_credentials.secrets(Home(cluster.home))[0]
        self._works = {name: Work.init(self.folder / name) for name in ("small", "large", "ssh")}
        new_key(self.folder / "id")
        cluster.cli("key", "add", "id.pub")
        known = cluster.cli("ssh", "known-hosts").out.splitlines()
        (self.folder / "known_hosts").write_text(
            "".join(f"* {line.partition(' ')[2]}\n" for line in known)
        )
        for name in self._works:
            cluster.cli("repo", "create", f"ada/{name}")
        self._works["small"].commit()
        self._works["small"].git("push", self._url("small", cluster.base_port), "main")

    def repeat(self, client):
        for number in itertools.takewhile(lambda _: not self.ended.wait(0.1), itertools.count()):
            try:
                client(number)
            except Exception as error:
                self.failures.append(f"{time.strftime('%T')} {client.__name__}: {error}")
            self.done[client.__name__] += 1

    def await_round(self):
        before = self.done.copy()
        wait(
            lambda: len(self.done - before) == len(self.clients),
            120,
            "every client has made a request",
        )

    def small_push(self, _):
        self._push("small", self._url("small"), 200)

    def large_push(self, _):
        self._push("large", self._url("large"), 3_000_000)

    def ssh_push(self, _):
        self._push("ssh", f"ssh://git@127.0.0.1:{self.port + SSH_ABOVE}/ada/ssh.git", 1_000_000)

    def clone(self, number):
        git("clone", "--quiet", "--bare", self._url("small"), f"clone-{number}", cwd=self.folder)

    def large_file(self, _):
        content = os.urandom(2_000_000)
        path = f"/ada/large.git/info/lfs/objects/{sha256(content).hexdigest()}"
        self._request("PUT", path, content)
        assert self._request("GET", path) == content

    def pages(self, _):
        self._request("GET", "/ada/small/raw/main/file")
        self._request("GET", "/api/v3/repos/ada/small/contents/file")

    def rest(self, number):
        self._request(
            "POST",
            "/repos",
            b'{"repo_id": "ada/r%d"}' % number,
            {"Content-Type": "application/json"},
        )
        self._request("GET", f"/repos/ada/r{number}/refs")
        self._request("DELETE", f"/repos/ada/r{number}")

    def _url(self, name, port=None):
        return f"http://ada:{self._token}@127.0.0.1:{port or self.port}/ada/{name}.git"

    def _push(self, name, url, size):
        self._works[name].commit(size=size)
        self._works[name].git("push", url, "main", GIT_SSH_COMMAND=ssh_command(self.folder))

    def _request(self, method, path, body=None, headers=None):
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(
                method, path, body, {"Authorization": f"Bearer {self._token}", **(headers or {})}
            )
            response = connection.getresponse()
            content = response.read()
        assert response.status in (200, 201), (method, path, response.status, content[:300])
        return content
