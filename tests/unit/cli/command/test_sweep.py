"""Tests ``gitquorum repo sweep`` on a large repository, where the command has to wait."""

from types import SimpleNamespace

import pytest

from node.cli.client.rest import NodeAnswer
from node.cli.command.output import Output
from node.cli.command.repo import sweep
from node.common.answers.common import EXAMPLES


def test_the_command_polls_infrequently_during_a_long_sweep(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pauses: list[float] = []

    def get(url: str, path: str) -> NodeAnswer:
        state = {"running": sum(pauses) < 600, "size": 324_500_000, "large_files": 0}
        return NodeAnswer(200, EXAMPLES["SweepState"] | state | {"repo_id": "git/git"})

    monkeypatch.setattr(
        sweep, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    )
    monkeypatch.setattr(sweep, "get", get)
    monkeypatch.setattr(sweep, "write", lambda *_, **__: NodeAnswer(200, {"keeps_from": 4}))
    monkeypatch.setattr(sweep, "remaining_copies", lambda url, name: [])
    sweep.sweep("http://node", "git/git", Output(), lambda _: True, now=True, wait_s=3600)
    said = capsys.readouterr()
    assert "324.5 MB, which takes minutes" in said.err
    assert "swept git/git: " in said.out
    assert "the comments of pull requests" in said.out
    assert len(pauses) < 100
    assert sum(pauses) <= 600 + sweep.POLL_S_MAX
