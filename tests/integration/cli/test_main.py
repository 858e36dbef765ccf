"""The command line itself: exit codes, one line per error, and nothing but JSON on stdout."""

import json
import os
import socket
from collections.abc import Iterator
from dataclasses import asdict
from datetime import timedelta
from pathlib import Path

import pytest
import typer
from structlog.testing import capture_logs

import node.__main__ as command
from node.cli.client.errors import CommandError, Exit
from node.cli.command.commands import SECTIONS
from node.cli.command.doctor.run import doctor
from node.cli.command.local import faults
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.local.init import init
from node.cli.diagnose.doctor import machine, running, settings
from node.common.ports.errors import JournalRefused
from node.service.checks import nodes
from node.service.checks.health import disks_encrypted
from tests.support.fakes.command_cluster import Recorder, base_port, fake_home
from tests.support.values.certificates import certify


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Home]:
    yield from fake_home(tmp_path, monkeypatch)


def run(home: Home, *arguments: str) -> int:
    return command.main(["--directory", str(home.folder), *arguments])


@pytest.mark.parametrize(
    "arguments", [["status"], ["kill", "1"], ["start", "1"], ["repo", "list"], ["broker", "kill"]]
)
def test_commands_explain_how_to_create_a_cluster_if_none_exists(
    home: Home, capsys: pytest.CaptureFixture[str], arguments: list[str]
) -> None:
    assert run(home, *arguments) == Exit.NOT_FOUND
    said = capsys.readouterr()
    assert said.out == ""
    assert said.err.count("\n") == 1
    assert "gitquorum up" in said.err
    assert not home.folder.exists()


@pytest.mark.parametrize(
    "arguments", [["nonsense"], ["kill"], ["up", "--nodes", "x"], ["up", "--broker", "rabbit"]]
)
def test_a_wrong_command_line_exits_with_2(home: Home, arguments: list[str]) -> None:
    assert run(home, *arguments) == Exit.USAGE


def test_stdout_contains_only_json(home: Home, capsys: pytest.CaptureFixture[str]) -> None:
    port = str(base_port())
    assert run(home, "up", "--broker", "direct", "--base-port", port, "--json") == Exit.OK
    up = capsys.readouterr()
    assert [node["id"] for node in json.loads(up.out)["nodes"]] == ["node-1", "node-2", "node-3"]
    assert "no broker: direct transport" in up.err
    for arguments in (
        ["status", "--json"],
        ["repo", "list", "--json"],
        ["doctor", "--json"],
        ["kill", "2", "--json"],
    ):
        assert run(home, *arguments) == Exit.OK
        json.loads(capsys.readouterr().out)
    assert run(home, "down", "--json") == Exit.OK
    assert json.loads(capsys.readouterr().out)["nodes"]["node-2"] == "was not running"


def test_gitquorum_home_sets_the_cluster_folder(
    home: Home, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("GITQUORUM_HOME", str(home.folder))
    assert command.main(["init", "--nodes", "1", "--json"]) == Exit.OK
    assert json.loads(capsys.readouterr().out)["directory"] == str(home.folder)


def test_a_second_init_fails_and_suggests_another_folder(
    home: Home, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(home, "init") == Exit.OK
    assert run(home, "init") == Exit.FAILED
    assert "--directory" in capsys.readouterr().err


def test_an_expected_failure_has_no_traceback(
    home: Home, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(*_: object) -> None:
        raise JournalRefused("the journal belongs to node-2")

    init(home)
    monkeypatch.setattr(faults, "kill_node", refuse)
    assert run(home, "kill", "1") == Exit.FAILED
    assert capsys.readouterr().err == "gitquorum: the journal belongs to node-2\n"


def test_every_command_has_help(capsys: pytest.CaptureFixture[str]) -> None:
    built = typer.main.get_command(command.app)
    names = list(command_names(built))
    assert {
        "up",
        "env",
        "broker kill",
        "repo import",
        "tx show",
        "user add",
        "token operator",
        "access export",
    } <= set(names)
    for name in names:
        assert built.main([*name.split(), "--help"], standalone_mode=False) == Exit.OK
        assert "Usage:" in capsys.readouterr().out


@pytest.mark.parametrize("name", ["", "repo", "backup", "backup list", "repo show", "doctor"])
def test_the_short_option_prints_the_same_help(name, capsys):
    assert command.main([*name.split(), "-h"]) == Exit.OK
    short = capsys.readouterr().out
    assert "-h, --help" in short
    command.main([*name.split(), "--help"])
    assert capsys.readouterr().out == short


def test_the_help_text_groups_commands_by_task_and_starts_with_the_up_command(capsys):
    assert command.main(["--help"]) == Exit.OK
    lines = capsys.readouterr().out.splitlines()
    headings = {
        line.strip("╭─╮ "): number for number, line in enumerate(lines) if line.startswith("╭")
    }
    assert list(headings) == ["Options", *SECTIONS]
    assert lines[headings["Get started"] + 1].split()[1] == "up"


def command_names(group, before=""):
    for name, each in group.commands.items():
        yield from command_names(each, f"{name} ") if hasattr(each, "commands") else [before + name]


@pytest.mark.parametrize(
    ("said", "state"),
    [
        ("git version 2.39.5", "ok"),
        ("git version 2.38.0 (Apple Git-1)", "ok"),
        ("git version 2.37.7", "note"),
        ("git version 2.31.0", "note"),
        ("git version 2.30.2", "problem"),
        ("git version 1.8", "problem"),
        ("?", "problem"),
    ],
)
def test_doctor_detects_a_git_that_is_too_old(said, state, tmp_path, monkeypatch):
    (tmp_path / "git").write_text(f"#!/bin/sh\necho '{said}'\n")
    (tmp_path / "git").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert {check.check: check.state for check in machine.environment()}["git"] == state


def test_doctor_suggests_a_command_to_fix_each_problem(home: Home) -> None:
    cluster = init(home, nodes=3, base_port=base_port())
    first, second, third = cluster.nodes
    first.key.chmod(0o644)
    second.config.write_text(
        second.config.read_text() + '\n[[members]]\nid = "-"\nurl = "x"\npublic_keys = []\n'
    )
    third.process.write_text('{"pid": 1, "created_at": 0}')
    output = Recorder()
    with pytest.raises(CommandError) as refused:
        doctor(home, output)
    assert refused.value.code is Exit.FAILED
    found = [*settings.configurations(home, cluster), *running.stale_pids(home, cluster)]
    assert [finding.state for finding in found] == [
        "problem",
        "problem",
        "ok",
        "problem",
        "problem",
        "problem",
    ]
    assert found[0].fix == f"chmod 600 {first.key}"
    assert "http:// or https://" in found[1].detail
    assert "\n" not in found[1].detail
    assert found[5].fix == "gitquorum start node-3"


@pytest.mark.parametrize(("days", "state"), [(20, "ok"), (5, "note"), (-5, "problem")])
def test_doctor_warns_before_a_certificate_expires(
    home: Home, capsys: pytest.CaptureFixture[str], days: int, state: str
) -> None:
    cluster = init(home, nodes=1, base_port=base_port())
    (node,) = cluster.nodes
    certify(node.folder, timedelta(days=days))
    node.config.write_text(
        'tls_certificate = "cert.pem"\ntls_key = "tls.pem"\n' + node.config.read_text()
    )
    (found,) = settings.configurations(home, cluster)
    assert found.state == state
    if state != "problem":
        # A shared server from other tests may still write logs in this process.
        with capture_logs():
            capsys.readouterr()
            assert run(Home(node.folder), "doctor", "--json") == Exit.FAILED, (
                "the node does not run"
            )
            shown = asdict(found) | {"commands": [], "may_lose": [], "elsewhere": []}
            assert shown in json.loads(capsys.readouterr().out), "the folder of one node is enough"


def test_doctor_compares_the_machine_reports_of_all_nodes() -> None:
    def state(**health: object) -> dict[str, object]:
        return {"running": True, "serving": True, "ready": True, "reason": None, "health": health}

    places = [
        ClusterNode(f"node-{number}", 0, Path(), "https://git.example.org")
        for number in range(1, 5)
    ]
    answers = (
        state(encrypted=True, pre_receive="3f2a"),
        state(encrypted=False, pre_receive=""),
        state(encrypted=None, pre_receive="3f2a"),
        {
            "running": False,
            "serving": False,
            "ready": False,
            "reason": "it does not answer",
            "health": None,
        },
    )
    said = dict(zip(places, answers, strict=True))
    assert [found.state for found in nodes.nodes_reachable(said)] == ["ok", "ok", "ok", "problem"]
    assert [(found.state, found.detail.split(": ")[1]) for found in disks_encrypted(said)] == [
        ("ok", "node-1"),
        ("note", "node-2"),
        ("note", "node-3"),
    ]
    (differing,) = settings.same_program(said)
    assert differing.state == "problem"
    assert differing.detail == "node-1, node-3: 3f2a; node-2: none"
    assert [found.state for found in settings.same_program({places[0]: answers[0]})] == ["ok"]
    assert not settings.same_program({places[1]: answers[1]})


def test_doctor_lists_the_nodes_whose_history_is_incomplete() -> None:
    places = [
        ClusterNode(f"node-{number}", 0, Path(), "https://git.example.org")
        for number in range(1, 5)
    ]
    healths = (
        {"standing": "member", "history_whole": True},
        {"standing": "member", "history_whole": False},
        # Another check reports that this node is not ready.
        {"standing": "rejoining", "history_whole": False},
        None,
    )
    said = {place: {"health": health} for place, health in zip(places, healths, strict=True)}
    (found,) = nodes.history(said)
    assert found.state == "problem"
    assert found.detail.endswith("on node-2")
    del said[places[1]]
    assert not nodes.history(said)


def test_doctor_relays_the_warnings_of_a_node() -> None:
    place = ClusterNode("node-2", 0, Path(), "https://git.example.org")
    serving = {"running": False, "serving": True, "ready": True}
    (found,) = nodes.nodes_reachable(
        {place: {**serving, "reason": "cert.pem expires on 2026-12-24"}}
    )
    assert found.state == "note"
    assert all(words in found.detail for words in ("node-2", "cert.pem expires on 2026-12-24"))
    silent = {"serving": False, "reason": "any words", "reason_code": "certificate-out-of-date"}
    (found,) = nodes.nodes_reachable({place: serving | silent})
    assert found.state == "problem"
    assert found.fix.startswith("on its machine: gitquorum renew-certificate;")


def test_doctor_finds_the_process_that_holds_a_port(home: Home) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        place = home.local_node("node-1", listener.getsockname()[1])
        (finding,) = running.ports_free([place])
    assert finding.state == "problem"
    assert finding.fix == f"kill {os.getpid()}"
