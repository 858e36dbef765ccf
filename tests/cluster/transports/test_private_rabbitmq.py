"""Tests that a later process can find and stop the private broker, and that no other process is
ever touched."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from node.cli.deploy.local.rabbitmq import PrivateRabbitmq, RabbitmqRefused, server_script

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.slow,
    pytest.mark.skipif(server_script() is None, reason="rabbitmq-server is not installed"),
]
DEFINITIONS = {"vhosts": [{"name": "gitquorum"}], "users": []}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[PrivateRabbitmq]:
    made = PrivateRabbitmq(tmp_path / "broker")
    yield made
    made.kill()


def answers(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.long
def test_another_process_can_stop_and_restart_the_broker_on_the_same_ports(
    server: PrivateRabbitmq,
) -> None:
    first = server.start(DEFINITIONS)
    assert PrivateRabbitmq(server.folder).endpoints() == first
    assert server.start(DEFINITIONS) == first
    for name in ("definitions.json", "place.json", "home/.erlang.cookie"):
        assert (server.folder / name).stat().st_mode & 0o077 == 0, "it has a secret"
    listening = {
        c.laddr
        for c in psutil.Process(first.pid).net_connections()
        if c.status == psutil.CONN_LISTEN
    }
    assert {address.ip for address in listening} == {"127.0.0.1"}
    # Kill epmd. The broker would then start its own epmd, which has to be stopped too.
    os.kill(int((server.folder / "epmd.pid").read_text()), signal.SIGKILL)
    subprocess.run(
        [shutil.which("epmd") or "epmd", "-daemon"],
        env=psutil.Process(first.pid).environ(),
        check=True,
        timeout=10,
    )
    place = json.loads((server.folder / "place.json").read_text())
    imports = "from pathlib import Path; from node.cli.deploy.local.rabbitmq import PrivateRabbitmq"
    code = f"{imports}; PrivateRabbitmq(Path({str(server.folder)!r})).stop()"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=60)
    assert server.endpoints() is None
    assert not answers(first.amqp_port)
    assert not answers(place["epmd_port"])
    again = server.start(DEFINITIONS)
    assert again.amqp_port == first.amqp_port
    assert again.management_port == first.management_port
    assert again.pid != first.pid


def test_a_failed_broker_start_is_explained_and_leaves_no_process(
    server: PrivateRabbitmq, tmp_path, monkeypatch
) -> None:
    """A script takes the place of RabbitMQ, which would boot for many seconds before it failed.
    The port mapper is real."""
    script = tmp_path / "rabbitmq-server"
    script.write_text("#!/bin/sh\necho 'Error: invalid definitions'\nexit 3\n")
    script.chmod(0o755)
    monkeypatch.setattr("node.cli.deploy.local.rabbitmq.server_script", lambda: script)
    with pytest.raises(RabbitmqRefused, match=r"exited with status 3: Error: invalid definitions"):
        server.start(DEFINITIONS)
    assert server.endpoints() is None
    assert not (server.folder / "epmd.pid").exists()
    mine = [p for p in psutil.process_iter(["cwd"]) if p.info["cwd"] == str(server.folder)]
    assert not mine


def test_an_unrelated_process_that_reuses_the_saved_pid_is_not_touched(
    server: PrivateRabbitmq,
) -> None:
    with subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"]) as stranger:
        server.folder.mkdir()
        (server.folder / "broker.pid").write_text(str(stranger.pid))
        server.kill()
        server.stop()
        assert stranger.poll() is None
        os.kill(stranger.pid, signal.SIGKILL)
