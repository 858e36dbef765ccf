"""Tests three nodes that share only the network, as ``init --url`` creates them.
Clients and peers use TLS."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.__main__ import main
from node.cli.client.errors import CommandError
from node.cli.client.rest import request
from node.cli.command.cluster.status import status
from node.cli.command.integrity.verify import verify
from node.cli.deploy.local.home import Home
from node.cluster.membership.vouchers import FORGOTTEN
from node.storage.node_list import DiskFolder, load_nodes
from tests.support.cluster.harness import git
from tests.support.cluster.machines import Machines
from tests.support.fakes.command_cluster import Recorder
from tests.support.waiting import wait


@pytest.fixture
def machines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machines]:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    made = Machines(tmp_path)
    try:
        for number in range(3):
            made.start(number)
        wait(made.ready, 60, "three nodes are ready")
        yield made
    finally:
        made.close()


@pytest.mark.long
@pytest.mark.slow
def test_nodes_on_separate_machines_replicate_a_push_over_tls(
    machines: Machines, tmp_path: Path
) -> None:
    assert (
        request(machines.urls[0], "POST", "/repos", body={"repo_id": "alice/project"}).status == 201
    )
    machines.stop(2)
    work = tmp_path / "work"
    trusted = {"GIT_SSL_CAINFO": str(tmp_path / "cert.pem")}
    git("init", "--quiet", str(work), cwd=tmp_path)
    (work / "large").write_bytes(os.urandom(1024**2))
    git("add", "large", cwd=work)
    git("commit", "--quiet", "--message", "large", cwd=work)
    pushed = git("push", f"{machines.urls[1]}/alice/project.git", "HEAD:main", cwd=work, **trusted)
    assert "committed on 2/3" in pushed.err
    machines.start(2)
    wait(machines.ready, 60, "the third is back")
    git(
        "clone",
        "--quiet",
        f"{machines.urls[2]}/alice/project.git",
        "clone",
        cwd=tmp_path,
        **trusted,
    )
    assert (tmp_path / "clone" / "large").read_bytes() == (work / "large").read_bytes()
    assert request(machines.urls[0], "POST", "/replicate/ping", body={}).status == 403, (
        "a client is no node"
    )

    assert request(machines.urls[0], "PATCH", "/-/nodes", body={"replicas": 1}, timeout_s=60).ok
    assert (
        request(machines.urls[0], "POST", "/repos", body={"repo_id": "alice/single"}).status == 201
    )
    for number, url in enumerate(machines.urls):  # two of the nodes forward the request
        assert (
            "committed on 1/1"
            in git("push", f"{url}/alice/single.git", f"HEAD:b{number}", cwd=work, **trusted).err
        )


@pytest.mark.long
@pytest.mark.slow
def test_mutual_tls_is_optional_unless_strict_mode_is_on(machines: Machines) -> None:
    machines.close()
    machines.start(0, GITQUORUM_MUTUAL_TLS="off")
    machines.start(1, GITQUORUM_MUTUAL_TLS="permissive")
    wait(machines.ready, 60, "both are ready")
    for number in (0, 1):
        assert (
            request(
                machines.urls[number], "POST", "/repos", body={"repo_id": f"alice/r{number}"}
            ).status
            == 201
        )


@pytest.mark.long
@pytest.mark.slow
def test_a_node_with_an_untrusted_certificate_is_not_reported_as_down(
    machines: Machines, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machines.stop(2)
    monkeypatch.delenv("SSL_CERT_FILE")
    home = Home(machines.folders[0])
    assert [node["running"] for node in status(home, Recorder())["nodes"]] == [True, True, False]
    with pytest.raises(CommandError, match="its certificate is not accepted"):
        verify(home, None, Recorder())
    assert main(["-C", str(home.folder), "repo", "create", "alice/project"]) == 0, (
        "the command trusts the folder's own CA"
    )


@pytest.mark.long
def test_a_first_node_restored_from_an_old_copy_is_fenced_under_strict_mutual_tls(
    tmp_path, monkeypatch, capsys
) -> None:
    def gitquorum(*words):
        capsys.readouterr()
        assert main(["-C", str(founder), *words, "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert.pem"))
    with closing(Machines(tmp_path, "tokens", count=1)) as machines:
        (founder,) = machines.folders
        second = tmp_path / "second"
        machines.start(0)
        wait(machines.ready, 60, "the founder is ready")
        machines.stop(0)
        shutil.copytree(founder, tmp_path / "snapshot")
        machines.start(0)
        wait(machines.ready, 60, "the founder is ready again")
        invitation = gitquorum("node", "add", "node-2", "--url", machines.urls[1])["invitation"]
        gitquorum("node", "join", invitation, "--folder", str(second))
        machines.folders.append(second)
        machines.start(1)

        def is_active():
            nodes = load_nodes(second / "data")
            return nodes and "node-2" in nodes.having("active")

        wait(is_active, 60, "node-2 is active")
        assert DiskFolder.of_key(second / "key.pem").read()[0].vouchers

        machines.stop(0)
        shutil.rmtree(founder)
        shutil.copytree(tmp_path / "snapshot", founder)
        machines.start(0)

        def has_grown():
            nodes = load_nodes(founder / "data")
            return nodes and nodes.grown

        wait(has_grown, 60, "the founder knows the second node")
        assert gitquorum("status")["nodes"][0]["health"]["standing_reason"] == FORGOTTEN
