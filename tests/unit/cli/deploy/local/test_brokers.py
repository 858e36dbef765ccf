"""How the broker is chosen and written to the nodes' configuration.
Docker is faked by a script that records its calls."""

import socket
import tarfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local import brokers, docker, sockets
from node.cli.deploy.local.home import BrokerChoice, Cluster, Home
from node.cli.deploy.local.init import init
from node.cli.deploy.local.rabbitmq import Endpoints, PrivateRabbitmq, RabbitmqRefused
from node.config import Config
from tests.support.exits import refused
from tests.support.fakes.command_cluster import Recorder


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path / "state")


@pytest.fixture
def cluster(home: Home) -> Cluster:
    return init(home, nodes=2, base_port=4001)


@pytest.fixture
def greeting() -> Iterator[tuple[int, list[bytes]]]:
    """Yields a port that responds like an AMQP broker until the test ends."""
    seen: list[bytes] = []
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            while True:
                try:
                    peer, _ = listener.accept()
                except OSError:
                    return
                with peer:
                    seen.append(peer.recv(8))
                    peer.sendall(
                        b"\x01\x00\x00\x00\x00\x01\xf0\x00\x0a\x00\x0a" if seen[-1] else b""
                    )

        thread = threading.Thread(target=serve)
        thread.start()
        yield listener.getsockname()[1], seen
        listener.shutdown(socket.SHUT_RDWR)
    thread.join()


def no_docker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(docker, "engine", lambda: False)


def rabbitmq_at(monkeypatch: pytest.MonkeyPatch, start: Endpoints | RabbitmqRefused) -> None:
    def started(self: PrivateRabbitmq, definitions: object) -> Endpoints:
        if isinstance(start, RabbitmqRefused):
            raise start
        return start

    monkeypatch.setattr(PrivateRabbitmq, "start", started)
    monkeypatch.setattr(
        brokers, "server_script", lambda: Path("/usr/lib/rabbitmq/bin/rabbitmq-server")
    )


def test_a_locally_installed_rabbitmq_is_preferred(
    home: Home, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    rabbitmq_at(monkeypatch, Endpoints(5001, 5002, 1))
    chosen = brokers.choose(home, cluster, "auto", Recorder())
    assert chosen.broker.kind == "local"
    assert chosen.broker.amqp_port == 5001
    assert home.load() == chosen
    words = brokers.passwords(home, cluster)
    assert len(set(words.values())) == 3
    for node in cluster.nodes:
        assert (
            Config.from_file(node.config).amqp_url
            == f"amqp://{node.id}:{words[node.id]}@127.0.0.1:5001/gitquorum"
        )


def test_a_broker_that_does_not_start_is_skipped_with_a_message(
    home: Home, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    rabbitmq_at(monkeypatch, RabbitmqRefused("rabbitmq-server was not ready within 60 s"))
    no_docker(monkeypatch)
    output = Recorder()
    assert brokers.choose(home, cluster, "auto", output).broker.kind == "direct"
    assert output.said[-2].startswith("rabbitmq-server was not ready")


def test_an_explicitly_requested_broker_is_not_replaced_by_another(
    home: Home, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    rabbitmq_at(monkeypatch, RabbitmqRefused("rabbitmq-server is not installed"))
    with pytest.raises(CommandError, match="is not installed"):
        brokers.choose(home, cluster, "local", Recorder())
    no_docker(monkeypatch)
    with pytest.raises(CommandError, match="no Docker engine answers"):
        brokers.choose(home, cluster, "docker", Recorder())


def test_a_cluster_starts_even_if_its_previous_broker_is_unreachable(home, cluster):
    (port,) = sockets.free_ports(1)
    url = f"amqp://a:b@127.0.0.1:{port}/"
    cluster = home.save_broker(cluster, BrokerChoice("url", url, port))
    output = Recorder()
    assert brokers.choose(home, cluster, url, output) == cluster
    assert not brokers.restart(brokers.broker_of(home, cluster), output)
    assert sum("messages go over HTTP" in line for line in output.said) == 2


def test_without_any_broker_the_direct_transport_is_used(
    home: Home, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(brokers, "server_script", lambda: None)
    no_docker(monkeypatch)
    chosen = brokers.choose(home, cluster, "auto", Recorder())
    assert chosen.broker == BrokerChoice("direct", "auto")
    assert Config.from_file(cluster.nodes[0].config).transport == "direct"


def test_a_broker_url_is_passed_to_every_node(
    home: Home, cluster: Cluster, greeting: tuple[int, list[bytes]]
) -> None:
    port, seen = greeting
    url = f"amqp://app:secret@127.0.0.1:{port}/team"
    chosen = brokers.choose(home, cluster, url, Recorder())
    assert chosen.broker.kind == "url"
    assert chosen.broker.wanted == url
    assert "secret" not in chosen.broker.title
    assert {Config.from_file(node.config).amqp_url for node in cluster.nodes} == {url}
    assert not brokers.broker_of(home, chosen).ours
    assert seen[0] == b"AMQP\x00\x00\x09\x01"


def test_a_broker_list_is_accepted_if_one_address_is_reachable(
    home: Home, cluster: Cluster, greeting: tuple[int, list[bytes]]
) -> None:
    dead = sockets.free_ports(1)[0]
    urls = f"amqp://app:secret@127.0.0.1:{dead}/team,amqp://app:secret@127.0.0.1:{greeting[0]}/team"
    chosen = brokers.choose(home, cluster, brokers.check_wanted(urls), Recorder())
    assert {Config.from_file(node.config).amqp_url for node in cluster.nodes} == {urls}
    assert brokers.broker_of(home, chosen).running()
    with refused(Exit.UNAVAILABLE, f"127.0.0.1:{dead} or 127.0.0.1:{dead}"):
        brokers.choose(
            home, cluster, f"amqp://a:b@127.0.0.1:{dead}/,amqp://a:b@127.0.0.1:{dead}/", Recorder()
        )


def test_a_broker_url_is_refused_if_its_user_is_a_node_name(
    home: Home, cluster: Cluster, greeting: tuple[int, list[bytes]]
) -> None:
    with refused(Exit.USAGE, "name of a node"):
        brokers.choose(home, cluster, f"amqp://node-1:x@127.0.0.1:{greeting[0]}/", Recorder())


def test_a_url_without_a_running_broker_is_reported_as_unavailable(
    home: Home, cluster: Cluster
) -> None:
    port = sockets.free_ports(1)[0]
    with refused(Exit.UNAVAILABLE, f"127.0.0.1:{port}"):
        brokers.choose(home, cluster, f"amqp://a:b@127.0.0.1:{port}/", Recorder())


@pytest.mark.parametrize(
    "wanted",
    [
        "rabbit",
        "http://host",
        "amqp://",
        "amqp://a:b@host/,",
        "amqp://a:b@host/,http://host",
        "amqp://host:99999/",
        "amqp://host:x/",
    ],
)
def test_an_invalid_broker_argument_is_a_usage_error(wanted: str) -> None:
    with refused(Exit.USAGE):
        brokers.check_wanted(wanted)


def test_a_port_that_does_not_speak_amqp_is_not_mistaken_for_a_broker() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert not sockets.speaks_amqp("127.0.0.1", listener.getsockname()[1], timeout_s=0.2)


def fake_docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> Path:
    calls = tmp_path / "calls"
    file = tmp_path / "bin" / "docker"
    file.parent.mkdir()
    file.write_text(f'#!/bin/sh\necho "$*" >>{calls}\n{script}\n')
    file.chmod(0o755)
    monkeypatch.setenv("PATH", f"{file.parent}:/usr/bin:/bin")
    return calls


def test_docker_without_a_running_engine_counts_as_unavailable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_docker(tmp_path, monkeypatch, "echo 'Cannot connect to the Docker daemon' >&2; exit 1")
    assert not docker.engine()


def test_the_container_listens_on_loopback_and_loads_the_definitions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copied = tmp_path / "copied.tar"
    calls = fake_docker(
        tmp_path, monkeypatch, f"[ $1 != info ] || echo 28.2.2; [ $1 != cp ] || cat >{copied}"
    )
    assert docker.engine()
    box = docker.Container(tmp_path / "broker", "rabbitmq:4.1-management")
    box.create({"vhosts": []}, 5001, 5002)
    said = calls.read_text().splitlines()
    created = next(line for line in said if line.startswith("create"))
    assert (
        "--publish 127.0.0.1:5001:5672 --publish 127.0.0.1:5002:15672 rabbitmq:4.1-management"
        in created
    )
    assert [line.split()[0] for line in said] == ["info", "rm", "create", "cp", "start"]
    with tarfile.open(copied) as archive:
        files = {entry.name: archive.extractfile(entry) for entry in archive if entry.mode == 0o644}
        read = {name: file.read().decode() for name, file in files.items() if file}
    assert read["etc/rabbitmq/gitquorum.json"] == '{"vhosts": []}'
    assert (
        "load_definitions = /etc/rabbitmq/gitquorum.json"
        in read["etc/rabbitmq/conf.d/90-gitquorum.conf"]
    )


def test_a_container_is_removed_if_it_fails_to_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = fake_docker(
        tmp_path,
        monkeypatch,
        "[ $1 != start ] || { echo 'port is already allocated' >&2; exit 1; }",
    )
    with pytest.raises(CommandError, match="port is already allocated"):
        docker.Container(tmp_path / "broker").create({}, 5001, 5002)
    assert [line.split()[0] for line in calls.read_text().splitlines()] == [
        "rm",
        "create",
        "cp",
        "start",
        "rm",
    ]


@pytest.mark.parametrize(
    ("running", "words"),
    [("false", "exited during startup"), ("true", "does not answer after 0 s")],
)
def test_an_unresponsive_container_is_removed_and_its_log_is_shown(
    home: Home,
    cluster: Cluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    running: str,
    words: str,
) -> None:
    calls = fake_docker(
        tmp_path, monkeypatch, f"case $1 in logs) echo BOOT FAILED;; *) echo {running};; esac"
    )
    monkeypatch.setattr(docker, "POLL_S", 0)
    monkeypatch.setattr(docker, "START_TIMEOUT_S", 0)
    with pytest.raises(CommandError, match=rf"{words} \(BOOT FAILED\)"):
        brokers.choose(home, cluster, "docker", Recorder())
    assert calls.read_text().splitlines()[-1].startswith("rm ")


def test_docker_error_messages_reach_the_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_docker(tmp_path, monkeypatch, "echo 'no such image: rabbitmq:9' >&2; exit 125")
    with pytest.raises(CommandError, match="no such image: rabbitmq:9"):
        docker.Container(tmp_path / "broker").start()
