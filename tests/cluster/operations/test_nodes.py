"""Adds and removes real nodes with the commands from the manual."""

import shutil
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from node.__main__ import main
from node.cli.client import nodes
from node.cli.client.connection.trust import trusting
from node.cli.client.rest import acting_with
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import sockets
from node.cli.deploy.local.home import Home
from node.cli.deploy.machines import init_machines
from tests.support.cluster.harness import Cluster, free_port_range
from tests.support.fakes.command_cluster import Recorder
from tests.support.waiting import wait

pytestmark = pytest.mark.slow


@pytest.mark.long
def test_the_first_node_can_be_removed_after_other_nodes_are_added(tmp_path, work):
    with closing(Cluster(tmp_path, "direct", base_port=free_port_range(3))) as cluster:
        cluster.cli(
            "up", "--nodes", "1", "--broker", "direct", "--base-port", str(cluster.base_port)
        )
        name = cluster.create()
        first = work.commit()
        work.git("push", cluster.url(1, name), "HEAD:refs/heads/main")
        cluster.cli("up", "--nodes", "3", timeout_s=180)
        cluster.cli("node", "list", "--watch", timeout_s=180)
        cluster.kill(1)
        shutil.rmtree(cluster.home / "node-1" / "data")
        cluster.cli("up", timeout_s=180)
        assert cluster.ls_remote(1, name)["refs/heads/main"] == first, (
            "it has rejoined, and founded no second cluster"
        )
        assert "too few" in cluster.cli("node", "drain", "1", ok=False).said
        assert "survives 0" in cluster.cli("node", "replicas", "2").said
        cluster.cli("node", "drain", "1", "--watch", timeout_s=180)
        left = cluster.cli("node", "remove", "1", "--json").json()["nodes"]
        assert [(each["node_id"], each["repositories"]) for each in left] == [
            ("node-2", 1),
            ("node-3", 1),
        ]
        assert not sockets.connects("127.0.0.1", cluster.base_port)
        assert cluster.ls_remote(3, name)["refs/heads/main"] == first
        work.commit()
        work.git("push", cluster.url(2, name), "HEAD:refs/heads/main")


@pytest.mark.long
def test_an_invited_machine_can_join_over_mutual_tls_and_change_its_address(
    tmp_path, capsys, monkeypatch
):
    monkeypatch.setenv("GITQUORUM_ACCESS", "tokens")
    port = free_port_range(3)
    urls = [f"https://127.0.0.1:{port + offset}" for offset in range(3)]
    first = tmp_path / init_machines(tmp_path, urls[:1], "grown", Recorder())["made"][0]
    second = tmp_path / "second"

    def node(*arguments):
        return main(["-C", str(first), "node", *arguments]), "".join(capsys.readouterr())

    def start(*arguments):
        log = stack.enter_context((tmp_path / "log").open("ab"))
        process = stack.enter_context(
            subprocess.Popen(
                [sys.executable, "-P", "-m", "node", *arguments], stdout=log, stderr=log
            )
        )
        stack.callback(process.kill)
        return process

    def joined(url):
        return any(
            (each["url"], each["state"], each["problem"]) == (url, "active", "")
            for each in nodes.survey(urls[0])["nodes"]
        )

    with (
        ExitStack() as stack,
        acting_with(CredentialStore(Home(first))),
        trusting(first / "ca.pem"),
    ):
        start("serve", "--config", first / "node.toml")
        wait(lambda: node("list")[0] == 0 and joined(urls[0]), 60, "the first node")
        assert "mutual_tls" in node("add", "node-2", "--url", urls[1].replace("https", "http"))[1]
        invitation = next(
            word
            for word in node("add", "node-2", "--url", urls[1])[1].split()
            if word.startswith("gqi_")
        )
        process = start("node", "join", invitation, "--folder", second, "--serve")
        wait(lambda: joined(urls[1]), 90, "the second node", 0.3)
        for file in ("hook.key", "ssh.key", "ca.pem", "key.pem"):
            assert ((first / file).read_bytes() == (second / file).read_bytes()) is (
                file != "key.pem"
            )
        assert "was used" in node("join", invitation, "--folder", str(tmp_path / "third"))[1]

        assert node("list", "--watch")[0] == 0
        assert "must run at" in node("update", "node-2", "--url", urls[2])[1]
        process.kill()
        process.wait()
        config = second / "node.toml"
        config.write_text(config.read_text().replace(str(port + 1), str(port + 2)))
        start("serve", "--config", config)
        wait(
            lambda: (
                main(["-C", str(second), "node", "update", "2", "--url", urls[2], "--node", "2"])
                == 0
            ),
            60,
            "the move",
            0.5,
        )
        wait(lambda: joined(urls[2]), 60, "the new address", 0.3)
