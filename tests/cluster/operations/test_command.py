"""Tests the commands ``up``, ``status``, ``kill``, ``start``, ``down`` and ``doctor`` on a local
cluster."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from broker.topology import OPERATOR
from node.__main__ import main
from node.cli.client.errors import Exit
from tests.support.cluster.harness import (
    NODES,
    UP_TIMEOUT_S,
    Cluster,
    Ran,
    Work,
    free_port_range,
    run,
    timed,
    txns_of,
)
from tests.support.processes import is_alive
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


STRANGER = """
import socket, sys, time
with socket.create_server(("127.0.0.1", int(sys.argv[1]))):
    print("listening", flush=True)
    time.sleep(420)
"""


def told(ran: Ran, code: Exit) -> str:
    """Returns the error line of a failed command, after checking that there is no traceback and
    nothing on stdout."""
    assert ran.code == code, ran.said
    assert ran.out == ""
    assert "Traceback" not in ran.err
    line = ran.err.strip().splitlines()[-1]
    assert line.startswith("gitquorum: ")
    return line


def findings(ran: Ran) -> dict[str, list[dict[str, Any]]]:
    found: dict[str, list[dict[str, Any]]] = {}
    for each in ran.json():
        found.setdefault(each["state"], []).append(each)
    return found


# ---------------------------------------------------------------- up and down


@pytest.fixture
def own(tmp_path: Path) -> Iterator[Cluster]:
    """Yields a cluster that only this test uses. It is not started yet."""
    cluster = Cluster(tmp_path / "own", "direct")
    yield cluster
    if (cluster.home / "cluster.json").exists():
        cluster.close()
    assert not cluster.processes()


@pytest.mark.long
@pytest.mark.slow
def test_a_cluster_can_be_started_stopped_restarted_and_purged(own: Cluster, work: Work) -> None:
    assert "start one with: gitquorum up" in told(_cli(own, "status"), Exit.NOT_FOUND)
    first = own.up()
    assert "3 nodes ready to write after" in first.err
    assert "Next steps" in first.out
    state = own.status()
    assert state["ready"]
    assert [node["ready"] for node in state["nodes"]] == [True] * 3
    pids = [own.pid(node) for node in NODES]

    again = own.cli("up", "--json")
    assert "already up: 3 nodes, no broker: direct transport" in again.err
    assert again.json()["already_up"] is True
    assert again.json()["started"] == []
    assert [own.pid(node) for node in NODES] == pids
    other = told(_cli(own, "up", "--nodes", "2"), Exit.USAGE)
    assert "has 3 nodes" in other
    assert "can only add nodes" in other
    assert "to change its broker" in told(_cli(own, "up", "--broker", "local"), Exit.USAGE)

    name = own.create()
    oid = work.commit()
    work.git("push", "--quiet", own.url(1, name), "HEAD:main")
    stopped = own.cli("down", "--json").json()
    assert stopped["nodes"] == {f"node-{node}": "stopped" for node in NODES}
    assert stopped["purged"] is False
    assert not own.processes()
    down = own.status()
    assert down["ready"] is False
    assert [node["reason"] for node in down["nodes"]] == [
        f"not running; start it with: gitquorum start node-{n}" for n in NODES
    ]
    nobody = told(_cli(own, "repo", "list"), Exit.UNAVAILABLE)
    assert "no node answers" in nobody
    assert "start the cluster with: gitquorum up" in nobody

    back = own.cli("up", "--json", timeout_s=UP_TIMEOUT_S).json()
    assert back["already_up"] is False
    assert back["started"] == ["node-1", "node-2", "node-3"]
    assert own.ls_remote(3, name) == {"refs/heads/main": oid}, "repositories stay"
    own.agree(name)
    (shown,) = own.status()["repositories"]
    assert shown["repo_id"] == name
    assert {each["version"] for each in shown["replicas"]} == {2}
    own.cli("down", "--purge")
    assert not own.home.exists()
    assert not own.processes()
    assert own.cli("down", "--purge").code == 0, "nothing to do is no error"


def test_the_up_command_names_the_process_that_occupies_its_port(
    direct: Cluster, own: Cluster
) -> None:
    """The shared cluster occupies the ports."""
    own.folder.mkdir()
    line = told(
        _cli(own, "up", "--base-port", str(direct.base_port - 1), "--broker", "direct"), Exit.FAILED
    )
    assert f"{direct.base_port}" in line
    assert str(direct.pid(1)) in line, "the process is named"
    assert "--base-port" in line, "and a way out"
    assert not (own.home / "cluster.json").exists()
    assert not own.processes()


@pytest.mark.slow
@pytest.mark.early
def test_start_and_doctor_name_the_process_that_occupies_a_nodes_port(direct: Cluster) -> None:
    direct.kill(3)
    port = str(direct.base_port + 2)
    stranger = psutil.Popen([sys.executable, "-c", STRANGER, port], stdout=subprocess.PIPE)
    try:
        assert stranger.stdout.readline()
        line = told(_cli(direct, "start", "node-3"), Exit.FAILED)
        assert port in line
        assert str(stranger.pid) in line
        (port_problem,) = [
            each
            for each in findings(_cli(direct, "doctor", "--json"))["problem"]
            if each["check"] == "ports"
        ]
        assert port_problem["fix"] == f"kill {stranger.pid}"
        assert stranger.is_running()
    finally:
        stranger.kill()
        stranger.wait(timeout=10)
        stranger.stdout.close()
    direct.start(3)


# ---------------------------------------------------------------- kill, start, status, doctor


@pytest.mark.long
def test_the_status_and_doctor_commands_notice_when_a_node_dies_and_returns(
    rabbitmq: Cluster, work: Work
) -> None:
    name = rabbitmq.create(label="command")
    well = rabbitmq.cli("doctor", "--json")
    assert "problem" not in findings(well)
    assert {"git", "broker", "configuration", "nodes", "broker in use"} <= {
        each["check"] for each in well.json()
    }
    assert "links" in {each["check"] for each in findings(well)["ok"]}

    killed = rabbitmq.cli("kill", "3", "--json")
    rabbitmq.tainted(3)
    assert killed.json()["node"] == "node-3"
    assert not is_alive(killed.json()["pid"])
    assert "was not running" in rabbitmq.cli("kill", "node-3").err, "no error"
    state = rabbitmq.status()
    assert [node["running"] for node in state["nodes"]] == [True, True, False]
    assert state["nodes"][2]["reason"] == "not running; start it with: gitquorum start node-3"
    assert state["broker"]["running"] is True
    work.commit()
    work.git("push", "--quiet", rabbitmq.url(1, name), "HEAD:main")

    ill = _cli(rabbitmq, "doctor", "--json")
    assert ill.code == Exit.FAILED
    assert "1 problem found" in ill.err
    (problem,) = findings(ill)["problem"]
    assert "node-3 is gone" in problem["detail"]
    assert problem["fix"] == "gitquorum start node-3"
    started = rabbitmq.cli(*problem["fix"].split()[1:], "--json").json()
    assert started["node"] == "node-3"
    assert started["started"] is True
    assert rabbitmq.cli("start", "3", "--json").json()["started"] is False, "no error"
    wait(rabbitmq.ready, 60, "the cluster is whole again")
    rabbitmq.agree(name)


def test_status_text_and_json_agree(own_rabbitmq: Cluster) -> None:
    state = own_rabbitmq.status()
    text = own_rabbitmq.cli("status").out
    for node in state["nodes"]:
        assert re.search(rf"{node['id']} +{node['url']} +{node['pid']} +ready", text)
        assert node["health"]["broker"]["name"] == "rabbitmq"
    assert own_rabbitmq.source
    assert state["broker"]["kind"] == own_rabbitmq.source.kind
    assert state["broker"]["management_url"] in text
    assert state["broker"]["management_user"] == OPERATOR
    assert json.loads(Path(state["broker"]["passwords"]).read_text())[OPERATOR]


@pytest.mark.long
def test_a_second_server_on_the_same_data_directory_fails_with_a_one_line_error(
    direct: Cluster,
) -> None:
    """The second process uses another port, so that the refusal comes from the data directory's
    lock."""
    name = direct.create(label="command")
    environment = {**os.environ, "GITQUORUM_PORT": str(free_port_range(1))}
    command = [
        sys.executable,
        "-P",
        "-m",
        "node",
        "serve",
        "--config",
        str(direct.home / "node-2" / "node.toml"),
    ]
    ran = run(command, environment, direct.folder, ok=False)
    assert ran.code == Exit.FAILED
    (line,) = ran.err.strip().splitlines()
    assert line.startswith("gitquorum: ")
    assert "in use" in line or "another process" in line
    assert str(direct.home / "node-2" / "data") in line
    wait(direct.ready, 60, "the cluster is unharmed")
    assert direct.agree(name) == 1


# ----------------------------------------------------------- repositories, transactions, exit codes


@pytest.mark.long
def test_repositories_are_created_listed_shown_and_deleted(rabbitmq: Cluster, work: Work) -> None:
    name = f"command/lifecycle-{time.monotonic_ns()}"
    created = rabbitmq.cli("repo", "create", name, "--node", "2", "--json").json()
    assert created["repo_id"] == name
    assert created["version"] == 1
    assert created["quorum"] == 2
    assert f"{name} exists already" in told(_cli(rabbitmq, "repo", "create", name), Exit.FAILED)
    work.commit()
    pushed = work.git("push", rabbitmq.url(1, name), "HEAD:main")
    rabbitmq.agree(name)
    listed = {
        each["repo_id"]: each
        for each in rabbitmq.cli("repo", "list", "--node", "3", "--json").json()
    }
    assert listed[name]["version"] == 2
    assert re.search(rf"{name} +2 +refs/heads/main", rabbitmq.cli("repo", "list").out)
    shown = rabbitmq.cli("repo", "show", name, "--json").json()
    assert shown["version"] == 2
    assert {(each["state"], each["digest"]) for each in shown["replicas"]} == {
        ("current", shown["digest"])
    }
    for node in NODES:
        found = rabbitmq.tx_show(pushed.transaction, node)
        assert found["outcome"] == "committed"
        assert found["version"] == 2
        assert found["node_id"] == "node-1"
    assert "committed" in rabbitmq.cli("tx", "show", pushed.transaction).out
    assert "to agree, add --yes" in told_last(_cli(rabbitmq, "repo", "delete", name), Exit.USAGE)
    assert rabbitmq.agree(name) == 2
    deleted = rabbitmq.cli("repo", "delete", name, "--yes", "--json").json()
    assert deleted["deleted"] is True
    assert deleted["version"] == 4
    assert name in told(_cli(rabbitmq, "repo", "show", name), Exit.NOT_FOUND)
    assert name in told(_cli(rabbitmq, "repo", "delete", name, "--yes"), Exit.NOT_FOUND)


def told_last(ran: Ran, code: Exit) -> str:
    """Checks the exit code, and returns the last line of stderr.
    Use this for commands that print a prompt first."""
    assert ran.code == code, ran.said
    return ran.err.strip().splitlines()[-1]


@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        (("repo", "create", "a/b.git"), Exit.USAGE, "must not end in .git"),
        (("repo", "create", "../x"), Exit.USAGE, "owner must be"),
        (("repo", "show", "command/none"), Exit.NOT_FOUND, "does not exist|command/none"),
        (("tx", "show", "20200101-00000000000000000000"), Exit.NOT_FOUND, "transaction 20200101"),
        (("tx", "show", "no such"), Exit.USAGE, "transaction id"),
        (("repo", "list", "--node", "node-7"), Exit.NOT_FOUND, "no node 'node-7'"),
        (("repo", "list", "--node", "http://127.0.0.1:9"), Exit.UNAVAILABLE, "does not answer"),
        (("kill", "node-9"), Exit.NOT_FOUND, "no node 'node-9'"),
        (("start", "node-7"), Exit.NOT_FOUND, "the nodes are: node-1, node-2, node-3"),
        (("broker", "kill"), Exit.USAGE, "has no broker"),
        (("up", "--broker", "http://x"), Exit.USAGE, "broker"),
    ],
)
def test_errors_are_reported_in_one_line_with_the_right_exit_code(
    direct: Cluster, arguments: tuple[str, ...], code: Exit, words: str
) -> None:
    assert re.search(words, told(_cli(direct, *arguments), code))


@pytest.mark.slow
@pytest.mark.alone
def test_an_unknown_outcome_has_its_own_exit_code(
    direct: Cluster, work: Work, capsys: pytest.CaptureFixture[str]
) -> None:
    """Exit code 5 means that the outcome is unknown; ``tx show`` reports it later. Exit code 4
    means that nothing changed.

    Node 1 owns the ballot from an earlier write (C2). It therefore sends its prepare message at
    once, but gets no reply.
    """
    name = f"command/doubt-{time.monotonic_ns()}"

    def edit_here() -> Ran:
        """Runs the command in this process.
        A new process starts so slowly that node 1 might suspect its peers and not send."""
        capsys.readouterr()
        with timed() as seconds:
            code = main(
                [
                    "-C",
                    str(direct.home),
                    "repo",
                    "edit",
                    name,
                    "--default-branch",
                    "main",
                    "--node",
                    "1",
                ]
            )
            said = capsys.readouterr()
            return Ran(code, said.out, said.err, seconds())

    direct.cli("repo", "create", name, "--node", "1")
    work.commit()
    work.git("push", direct.url(1, name), "HEAD:main")
    assert edit_here().code == Exit.OK
    direct.agree(name)

    def pause_peers(*_) -> None:
        direct.pause(2)
        direct.pause(3)

    # The command reads what it replaces, so the peers must stop between that and its write.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.cli.command.repo.settings.review", pause_peers)
        doubtful = edit_here()
    line = told(doubtful, Exit.UNKNOWN)
    assert f"gitquorum tx show {doubtful.transaction} --repo {name} --base " in line
    assert doubtful.seconds < 6
    wait(
        lambda: direct.get(1, "/readyz?role=write").status == 503,
        60,
        "node-1 knows that it is alone",
    )
    refused = told(_cli(direct, "repo", "create", f"{name}-2", "--node", "1"), Exit.UNAVAILABLE)
    assert re.search("node-2.*node-3", refused)
    _resume(direct)
    shown = wait(lambda: _settled(direct, doubtful.transaction), 60, "the doubt is settled", 0.5)
    if shown["outcome"] == "committed":
        direct.agree(name)
        assert txns_of(direct.history(3, name)[-1]) == [doubtful.transaction]
    else:
        assert shown["outcome"] == "aborted"
        assert direct.agree(name) == 3
    direct.agree_on_absence(f"{name}-2")


def test_the_installed_gitquorum_script_runs_a_command(direct: Cluster) -> None:
    script = Path(sys.executable).with_name("gitquorum")
    if not script.exists():
        found = shutil.which("gitquorum")
        assert found, "pyproject.toml's script is installed"
        script = Path(found)
    ran = run([str(script), "-C", str(direct.home), "status", "--json"], os.environ, direct.folder)
    assert json.loads(ran.out)["ready"] is True


# ---------------------------------------------------------------- helpers


def _cli(cluster: Cluster, *arguments: str) -> Ran:
    """Runs the command without checking its exit code."""
    cluster.folder.mkdir(parents=True, exist_ok=True)
    return cluster.cli(*arguments, ok=False)


def _resume(cluster: Cluster) -> None:
    cluster.resume(2)
    cluster.resume(3)
    wait(cluster.ready, 60, "the cluster is whole again")


def _settled(cluster: Cluster, txn: str) -> dict[str, Any]:
    """Returns the output of ``tx show`` if the outcome is decided, or an empty dict."""
    ran = _cli(cluster, "tx", "show", txn, "--node", "1", "--json")
    shown: dict[str, Any] = ran.json() if ran.code == 0 else {}
    return shown if shown.get("outcome") in ("committed", "aborted") else {}
