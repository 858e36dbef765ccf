"""Tests a client laptop against a cluster of three machines that uses access control, SSH and a
private CA."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.cluster.machines import Machines
from tests.support.fakes.command_cluster import base_port
from tests.support.waiting import wait


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(240)
def test_a_signed_in_laptop_keeps_working_after_a_node_moves(tmp_path, monkeypatch, request):
    laptop = tmp_path / "Ada's laptop"
    ca = tmp_path / "cert.pem"
    laptop.mkdir()
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(laptop),
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_CONFIG_NOSYSTEM": "1",
    }
    environment["GITQUORUM_SYSTEM_ROOT"] = str(laptop)

    def run(*command, code=0, stdin=b"", **more):
        done = subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            cwd=laptop,
            env=environment | more,
            check=False,
        )
        assert done.returncode == code, (done.stdout + done.stderr).decode()
        return (done.stdout or done.stderr).decode()

    def cli(*arguments, **more):
        return run(sys.executable, "-m", "node", *arguments, **more)

    def operator(*arguments, **more):
        return json.loads(
            cli("-C", machines.folders[2], *arguments, "--json", SSL_CERT_FILE=str(ca), **more)
        )

    monkeypatch.setenv("SSL_CERT_FILE", str(ca))
    machines = Machines(tmp_path, access="tokens")
    request.addfinalizer(machines.close)
    url = machines.urls[0]
    spare = base_port(2)
    config = machines.folders[0] / "node.toml"
    config.write_text(f"ssh_port = {spare}\n{config.read_text()}")
    for number in range(3):
        machines.start(number)
    wait(machines.ready, 90, "three nodes are ready")
    assert operator("selfcheck")["cloned_from"] == "node-3"
    admin = operator("user", "add", "ada", "--admin")["token"]
    guest = operator("user", "add", "bob")["token"]

    assert "--ca-file" in cli("login", url, code=4)
    assert "as ada/first" in cli(
        "login", url, "--ca-file", ca, stdin=f"{admin}\r\n".encode("utf-16")
    )
    cli("repo", "import", f"{url}/gitquorum/selfcheck.git", "ada/web", "--missing-rules")
    run("git", "clone", f"{url}/ada/web.git")
    run("git", "-C", "web", "push", "origin", "HEAD:refs/heads/laptop")
    cli("backup", "backups")
    assert [node["health"]["node_id"] for node in json.loads(cli("status", "--json"))["nodes"]] == [
        "node-1",
        "node-2",
        "node-3",
    ]
    assert json.loads(cli("selfcheck", "--json"))["cloned_from"] == "node-3"
    assert "node-1 accepts connections at ssh://" in cli("doctor")
    assert len(json.loads(cli("verify", "--json"))["nodes"]) == 3
    assert "most checks were skipped" in cli("doctor", GITQUORUM_TOKEN=guest)
    assert "only to cluster admins" in cli("verify", code=1, GITQUORUM_TOKEN=guest)
    cli("logout")
    assert "could not read Username" in run(
        "git", "-C", "web", "fetch", code=128, GIT_SSL_CAINFO=str(ca)
    )

    machines.stop(2)
    config = machines.folders[2] / "node.toml"
    old = machines.urls[2]
    config.write_text(config.read_text().replace(old.rpartition(":")[2], str(spare + 1)))
    machines.urls[2] = f"https://localhost:{spare + 1}"
    machines.start(2)
    wait(machines.ready, 90, "the moved node is ready")
    problems = [
        each["detail"].split(": ")[0]
        for each in operator("doctor", code=1)
        if each["check"] == "peers"
    ]
    assert problems == [f"node-{number} cannot reach node-3 at {old}" for number in (1, 2)]
