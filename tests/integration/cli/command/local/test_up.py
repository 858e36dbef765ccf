"""``gitquorum up``, ``down``, ``kill``, ``start``, ``status`` against fake node processes."""

import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.command.cluster.status import _versions_table, status
from node.cli.command.local import faults
from node.cli.command.local.up import UpOptions, next_steps, up
from node.cli.deploy.local import grow, processes
from node.cli.deploy.local.down import down
from node.cli.deploy.local.faults import kill_node, start_node
from node.cli.deploy.local.home import Home
from tests.support.exits import refused
from tests.support.fakes.command_cluster import Recorder, base_port, fake_home


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    yield from fake_home(tmp_path, monkeypatch)


@pytest.fixture
def options() -> UpOptions:
    return UpOptions(nodes=3, base_port=base_port(), broker="direct")


def pids(home: Home) -> dict[str, int | None]:
    running = {node.id: processes.running(node) for node in home.load().nodes}
    return {node_id: process.pid if process else None for node_id, process in running.items()}


def test_up_creates_and_starts_three_nodes_and_reports_the_broker(
    home: Home, options: UpOptions
) -> None:
    output = Recorder()
    result = up(home, options, output)
    assert result["started"] == ["node-1", "node-2", "node-3"]
    assert result["broker"]["kind"] == "direct"
    assert any(line.startswith("broker:") and "direct" in line for line in output.said)
    assert all(pids(home).values())
    assert f":{options.base_port}/alice/project.git" in next_steps(result, "gitquorum")


def test_a_large_cluster_is_founded_by_five_nodes_and_then_grows(
    home: Home, options: UpOptions, monkeypatch
) -> None:
    started = []

    def start(home, cluster, *_):
        started.append(len(cluster.nodes))
        return cluster, []

    monkeypatch.setattr("node.cli.command.local.up.check_ports", lambda *_: None)
    monkeypatch.setattr("node.cli.command.local.up.start_missing", start)
    monkeypatch.setattr("node.cli.deploy.local.account.first", lambda home, cluster, _: cluster)
    monkeypatch.setattr("node.cli.client.nodes.survey", lambda url: {"nodes": []})
    up(home, UpOptions(nodes=30, base_port=3001, broker="direct"), Recorder())
    assert started == [5, 30]
    assert [grow.is_new(node) for node in home.load().nodes] == [False] * 5 + [True] * 25

    added = []

    def add(url, body):
        added.append(body["node_id"])
        if added == ["node-30"]:
            raise CommandError("node-30 cannot be reached")

    monkeypatch.setattr(grow, "RETRY_S", 0)
    monkeypatch.setattr("node.cli.client.nodes.add", add)
    grow.admit(home, home.load(), [home.load().nodes[-1]], "", Recorder())
    assert added == ["node-30", "node-30"], "a node that was too busy to answer gets another try"


@pytest.mark.parametrize("port", [64_500, 65_530])
def test_up_creates_nothing_if_any_port_would_be_out_of_range(home: Home, port: int) -> None:
    with refused(Exit.USAGE, f"--base-port {port} "):
        up(home, UpOptions(nodes=30, base_port=port, broker="direct"), Recorder())
    assert not home.exists


def test_status_lists_the_replicas_of_each_repository_in_a_large_cluster() -> None:
    replicas = [
        {"node_id": "node-2", "version": 7, "state": "current"},
        {"node_id": "node-29", "state": "unreachable"},
    ]
    repositories = [
        {"repo_id": "ada/web", "replicas": replicas},
        {"repo_id": "ada/api", "replicas": []},
    ]
    shown = _versions_table(repositories, [f"node-{number}" for number in range(1, 31)])
    assert [[str(cell) for cell in column.cells] for column in shown.columns] == [
        ["ada/web", "ada/api"],
        ["node-2 v7 current, node-29 unreachable", "?"],
    ]


def test_up_starts_nothing_if_the_cluster_is_already_running(
    home: Home, options: UpOptions
) -> None:
    up(home, options, Recorder())
    before = pids(home)
    output = Recorder()
    result = up(home, UpOptions(), output)
    assert result["already_up"]
    assert result["started"] == []
    assert pids(home) == before
    assert output.said[-1].startswith("already up: 3 nodes")


def test_up_starts_only_the_nodes_that_are_not_running(home: Home, options: UpOptions) -> None:
    up(home, options, Recorder())
    before = pids(home)
    kill_node(home, "node-2", Recorder())
    result = up(home, UpOptions(), Recorder())
    after = pids(home)
    assert result["started"] == ["node-2"]
    assert after["node-1"] == before["node-1"]
    assert after["node-3"] == before["node-3"]
    assert after["node-2"] not in (None, before["node-2"])


def test_up_reports_which_process_uses_a_port_and_creates_nothing(
    home: Home, options: UpOptions
) -> None:
    assert options.base_port is not None
    with (
        socket.create_server(("127.0.0.1", options.base_port + 1)),
        pytest.raises(CommandError) as raised,
    ):
        up(home, options, Recorder())
    assert f"port {options.base_port + 1} " in str(raised.value)
    assert f"kill {os.getpid()}" in str(raised.value)
    assert not home.exists


def test_up_shows_the_last_log_line_of_a_node_that_exits(home: Home, options: UpOptions) -> None:
    up(home, options, Recorder())
    node = home.load().node("node-3")
    processes.kill(node)
    (node.folder / "die").touch()
    with pytest.raises(CommandError, match="node-3 exited: gitquorum: the journal is damaged"):
        up(home, UpOptions(), Recorder())


def test_up_fails_with_the_reason_if_the_cluster_never_becomes_ready(
    home: Home, options: UpOptions
) -> None:
    up(home, options, Recorder())
    node = home.load().node("node-1")
    (node.folder / "not-ready").touch()
    with refused(Exit.UNAVAILABLE, r"node-1: node-2 and node-3 are suspected"):
        up(home, UpOptions(), Recorder(), ready_timeout_s=0.5)


def test_up_refuses_options_that_differ_from_the_running_cluster(
    home: Home, options: UpOptions
) -> None:
    up(home, options, Recorder())
    for other in (UpOptions(nodes=2), UpOptions(base_port=4001), UpOptions(broker="local")):
        with refused(Exit.USAGE):
            up(home, other, Recorder())


def test_the_chosen_broker_is_remembered_after_the_cluster_stops(
    home: Home, options: UpOptions
) -> None:
    up(home, options, Recorder())
    down(home, Recorder())
    assert up(home, UpOptions(), Recorder())["broker"]["kind"] == "direct"


def test_down_ends_every_process_and_keeps_the_data(home: Home, options: UpOptions) -> None:
    up(home, options, Recorder())
    processes_before = [psutil.Process(pid) for pid in pids(home).values() if pid]
    result = down(home, Recorder())
    assert set(result["nodes"].values()) == {"stopped"}
    assert processes.wait_gone(processes_before, 0) == []
    assert home.load().node("1").key.is_file()


@pytest.mark.long
def test_down_kills_a_node_that_ignores_sigterm(
    home: Home, options: UpOptions, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The other two nodes must exit within this time.
    monkeypatch.setattr("node.cli.deploy.local.down.STOP_TIMEOUT_S", 3.0)
    up(home, options, Recorder())
    node = home.load().node("node-2")
    processes.kill(node)
    (node.folder / "stubborn").touch()
    up(home, UpOptions(), Recorder())
    how = down(home, Recorder())["nodes"]
    assert {node: text.partition(":")[0] for node, text in how.items()} == {
        "node-1": "stopped",
        "node-2": "killed",
        "node-3": "stopped",
    }


def test_down_purge_removes_only_the_files_of_the_cluster(home: Home, options: UpOptions) -> None:
    up(home, options, Recorder())
    (home.folder / "notes.txt").write_text("mine")
    down(home, Recorder(), purge=True)
    assert sorted(path.name for path in home.folder.iterdir()) == [".gitignore", "notes.txt"]


def test_down_without_a_cluster_succeeds_and_creates_no_folder(home: Home) -> None:
    assert down(home, Recorder())["broker"] == "none"
    assert not home.folder.exists()


def test_a_node_can_be_killed_and_started_again(home: Home, options: UpOptions) -> None:
    up(home, options, Recorder())
    process = processes.running(home.load().node("node-3"))
    assert process is not None
    killed = kill_node(home, "3", Recorder())
    assert killed == {"node": "node-3", "killed": True, "pid": process.pid}
    assert os.waitid(os.P_PID, process.pid, os.WEXITED).si_status == signal.SIGKILL
    assert kill_node(home, "3", Recorder())["killed"] is False
    # A node counts as started even without a majority.
    (home.load().node("3").config.parent / "alone").touch()
    assert start_node(home, "3", Recorder())["started"] is True
    assert start_node(home, "3", Recorder())["started"] is False


def test_killing_an_unknown_node_fails_with_not_found(home: Home, options: UpOptions) -> None:
    up(home, options, Recorder())
    with refused(Exit.NOT_FOUND, "node-1, node-2, node-3"):
        kill_node(home, "node-4", Recorder())


def test_status_distinguishes_a_dead_node_from_one_that_cannot_write(
    home: Home, options: UpOptions
) -> None:
    up(home, options, Recorder())
    cluster = home.load()
    processes.kill(cluster.node("node-2"))
    (cluster.node("node-3").folder / "not-ready").touch()
    state = status(home, Recorder(as_json=True))
    by_id = {node["id"]: node for node in state["nodes"]}
    assert [by_id[name]["ready"] for name in ("node-1", "node-2", "node-3")] == [True, False, False]
    assert by_id["node-2"]["reason"].endswith("gitquorum start node-2")
    assert by_id["node-3"]["serving"]
    assert by_id["node-3"]["reason"] == "node-2 and node-3 are suspected"
    assert state["repositories"][0]["replicas"][0]["version"] == 4
    assert not state["ready"]


def test_killing_a_nonexistent_broker_is_a_usage_error(home: Home, options: UpOptions) -> None:
    up(home, options, Recorder())
    with refused(Exit.USAGE, "direct transport"):
        faults.kill_broker(home, Recorder())
