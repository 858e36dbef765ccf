"""Tests the requests and output of ``gitquorum repair``, for both existing and missing
repositories."""

from types import SimpleNamespace
from typing import Any

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeAnswer
from node.cli.command.integrity import repair as command
from node.cli.command.output import Output
from tests.support.exits import refused

HOME: Any = SimpleNamespace(
    load=lambda: SimpleNamespace(node=lambda name: SimpleNamespace(id=name, url="http://node"))
)


def answers(
    monkeypatch: pytest.MonkeyPatch, known: NodeAnswer, found: tuple[str, ...] = (), would: str = ""
) -> list[str]:
    asked: list[str] = []

    def get(url: str, path: str, *_: object, **__: object) -> NodeAnswer:
        asked.append(path)
        return (
            known
            if path.startswith("/repos/")
            else NodeAnswer(200, {"repo_id": "alice/one", "found": list(found), "would": would})
        )

    def post(url: str, method: str, path: str, **_: object) -> NodeAnswer:
        asked.append(f"{method} {path}")
        return NodeAnswer(200, {"found": list(found), "actions": ["pack fetched"], "problem": ""})

    def stored(url: str, repository: str) -> None:
        raise CommandError(f"no repository has the ID {repository}", Exit.NOT_FOUND)

    monkeypatch.setattr(command, "get", get)
    monkeypatch.setattr(command, "stored", stored)
    monkeypatch.setattr(command, "request", post)
    return asked


def test_a_missing_repository_is_reported_as_not_found(monkeypatch: pytest.MonkeyPatch) -> None:
    answers(monkeypatch, NodeAnswer(404, {"detail": "repository alice/nope does not exist"}))
    with refused(Exit.NOT_FOUND, "alice/nope on node-2"):
        command.repair(HOME, "alice/nope", "node-2", Output(as_json=True), yes=False)


@pytest.mark.parametrize("status", [200, 503], ids=["served", "set aside"])
def test_repair_only_prints_its_plan_without_the_yes_flag(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], status: int
) -> None:
    asked = answers(
        monkeypatch, NodeAnswer(status, {}), ("pack: p is corrupt",), "the whole node would rejoin"
    )
    command.repair(HOME, "alice/one", "node-2", Output(), yes=False)
    said = capsys.readouterr().out
    assert "pack: p is corrupt" in said
    assert "alice/one on node-2: the whole node would rejoin" in said
    assert "--yes" in said
    assert not any(path.startswith("POST") for path in asked)


def test_repair_runs_with_the_yes_flag(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    asked = answers(monkeypatch, NodeAnswer(200, {}), ("pack: p is corrupt",))
    command.repair(HOME, "alice/one", "node-2", Output(), yes=True)
    assert "pack fetched" in capsys.readouterr().out
    assert asked[-1] == "POST /repair/alice/one"


def test_a_replica_that_is_set_aside_is_not_reported_as_intact(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    answers(
        monkeypatch,
        NodeAnswer(503, {}),
        would="it would stay set aside, for what no repair ends: two digests",
    )
    command.repair(HOME, "alice/one", "node-2", Output(), yes=False)
    said = capsys.readouterr().out
    assert "two digests" in said
    assert "whole" not in said
    command.repair(HOME, "alice/one", "node-2", Output(), yes=True)
    assert "whole" not in capsys.readouterr().out
