"""``gitquorum init --helm``. ``tests/cluster/chart.py`` checks the chart itself."""

import json
from pathlib import Path

import pytest
import yaml

from node import __version__
from node.__main__ import main
from node.command.output import Exit
from node.crypto.keys import public_text, read_private
from tests.cluster.chart import CHART

VALUES = Path("git-helm/values.json")


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def init(*words):
    return main(["init", "--helm", *words])


def test_growing_keeps_the_founders_their_keys_and_the_users_values():
    assert init("dev/git", "--url", "https://git.example.org/") == Exit.OK
    before, ca = {**json.loads(VALUES.read_text()), "mesh": "istio"}, Path("git-helm/keys/ca.pem").read_bytes()
    VALUES.write_text(json.dumps(before), encoding="utf-8-sig")
    assert init("dev/git", "--nodes", "5") == init("dev/git") == Exit.OK
    keys = [public_text(read_private(Path(f"git-helm/keys/git-{pod}.pem"))) for pod in range(5)]
    assert json.loads(VALUES.read_text()) == {**before, "publicKeys": keys}
    assert (before["publicKeys"], before["founders"], before["publicUrl"]) == (keys[:3], 3, "https://git.example.org")
    assert Path("git-helm/keys/ca.pem").read_bytes() == ca
    assert before.keys() <= yaml.safe_load((CHART / "values.yaml").read_text()).keys()


@pytest.mark.parametrize("lost", ["values.json", "keys/git-1.pem", "keys/ssh.key"])
def test_a_lost_file_is_not_replaced(lost, capsys):
    init("dev/git")
    Path("git-helm", lost).unlink()
    assert init("dev/git", "--nodes", "4") == Exit.FAILED
    assert "restore it" in capsys.readouterr().err
    assert not Path("git-helm", lost).exists()


@pytest.mark.parametrize("words", ["git", "../git", "dev/Git", "dev/git --nodes 31", "dev/git --url git", "dev/git --force"])
def test_bad_input_writes_nothing(words):
    assert init(*words.split()) == Exit.USAGE
    assert not list(Path().iterdir())


def test_the_chart_runs_this_version():
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == __version__
