"""Tests ``gitquorum upgrade`` while some nodes still run the previous release, which does not
support the new level."""

import json

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeAnswer
from node.cli.command.cluster import upgrade
from node.cli.command.output import Output
from node.protocol.levels import HIGHEST
from tests.support.fakes.command_cluster import Recorder

OLD = HIGHEST - 1


def answer(state, *supported):
    """Returns the first node's response. ``supported`` lists the level supported by each node."""
    members = [
        {
            "node_id": f"node-{number}",
            "version": "v",
            "level": OLD,
            "prepared_level": OLD,
            "supported_level": level,
            "obstacle": "",
        }
        for number, level in enumerate(supported, start=1)
    ]
    return NodeAnswer(
        200, {"state": state, "level": OLD, "supported_level": supported[0], "members": members}
    )


def test_finalize_fails_even_if_an_old_node_reports_the_cluster_as_finalized(monkeypatch):
    monkeypatch.setattr(upgrade, "get", lambda *_: answer("finalized", OLD, HIGHEST, None))
    with pytest.raises(CommandError, match=f"changed: node-1: [^:]* level {HIGHEST}$"):
        upgrade.finalize(["old"], Recorder(), pytest.fail)


@pytest.mark.parametrize(
    ("urls", "state"), [(["old", "new"], "finalizing"), (["old", "old"], "finalized")]
)
def test_status_prefers_a_node_that_runs_the_new_release(monkeypatch, capsys, urls, state):
    answers = {"old": answer("finalized", OLD, None), "new": answer("finalizing", HIGHEST, OLD)}
    monkeypatch.setattr(upgrade, "get", lambda url, _: answers[url])
    upgrade.status(urls, Output(as_json=True))
    assert json.loads(capsys.readouterr().out)["state"] == state
