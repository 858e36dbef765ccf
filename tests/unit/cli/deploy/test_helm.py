"""``gitquorum init --helm``. ``tests/longruns/kubernetes/chart.py`` checks the chart itself."""

import json
import re
import runpy
import shutil
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from node import __version__
from node.__main__ import main
from node.cli.client.errors import Exit
from node.cli.deploy import helm
from node.cli.deploy.machines import UNIT
from node.common.crypto.keys import public_text, read_private
from tests.longruns.kubernetes.chart import CHART
from tests.support.fakes.command_cluster import Recorder
from tests.support.interruptions import killed_at_each_step

VALUES = Path("git-helm/values.json")


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def init(*words):
    return main(["init", "--helm", *words])


def test_adding_nodes_preserves_the_existing_keys_and_helm_values():
    assert init("dev/git", "--url", "https://git.example.org/") == Exit.OK
    before = {**json.loads(VALUES.read_text()), "mesh": "istio"}
    ca = Path("git-helm/keys/ca.pem").read_bytes()
    VALUES.write_text(json.dumps(before), encoding="utf-8-sig")
    assert init("dev/git", "--nodes", "5") == init("dev/git") == Exit.OK
    keys = [public_text(read_private(Path(f"git-helm/keys/git-{pod}.pem"))) for pod in range(5)]
    assert json.loads(VALUES.read_text()) == {**before, "publicKeys": keys}
    assert before["publicKeys"] == keys[:3]
    assert before["founders"] == 3
    assert before["publicUrl"] == "https://git.example.org"
    assert Path("git-helm/keys/ca.pem").read_bytes() == ca
    assert before.keys() <= yaml.safe_load((CHART / "values.yaml").read_text()).keys()


def change_values(**values):
    VALUES.write_text(json.dumps(json.loads(VALUES.read_text()) | values))


def public_key(path):
    return public_text(read_private(Path("git-helm", path)))


def test_repeating_the_removed_option_does_not_replace_a_node_twice(capsys):
    init("dev/git", "--nodes", "4")
    change_values(replicaCount=3)
    first = json.loads(VALUES.read_text())["publicKeys"]
    assert init("dev/git", "--removed", "git-3") == Exit.OK
    second = public_key("keys/git-3.pem")
    said = capsys.readouterr().err
    assert all(
        words in said
        for words in ("the new node git-3-2", "pvc/data-git-3", "raise it to run 4 pods")
    )
    assert init("dev/git", "--removed", "git-3") == Exit.OK
    assert "pvc" not in capsys.readouterr().err, "the volume may be the new node's by now"
    assert init("dev/git", "--removed", "git-3-2") == Exit.OK
    values = json.loads(VALUES.read_text())
    assert values["removedKeys"] == {"git-3": [first[3], second]}
    assert values["publicKeys"] == [*first[:3], public_key("keys/git-3.pem")]
    assert len({first[3], second, values["publicKeys"][3]}) == 3
    assert init("dev/git", "--removed", "git-3-4") == Exit.USAGE
    assert ": git-0, git-1, git-2, git-3-3" in capsys.readouterr().err


@pytest.mark.parametrize("removed", [[], ["git-1"]])
def test_rerunning_completes_an_interrupted_run(removed):
    """The test interrupts the first run if ``removed`` is empty.
    Otherwise it interrupts a later run that adds nodes."""
    former = {}

    def prepare(_):
        shutil.rmtree("git-helm", ignore_errors=True)
        if removed:
            run(2, [])
            former["git-1"] = [public_key("keys/git-1.pem")]

    def run(pods, names):
        helm.init_helm(Path.cwd(), "dev/git", pods, [], "gitquorum", Recorder(), names)

    for _ in killed_at_each_step(lambda _: run(3, removed), prepare=prepare, steps_min=10):
        run(3, removed)
        values = json.loads(VALUES.read_text())
        assert values["publicKeys"] == [public_key(f"keys/git-{pod}.pem") for pod in range(3)]
        assert (
            values["removedKeys"]
            == former
            == {name: [public_key(f"removed/{name}.pem")] for name in removed}
        )
        assert [path.name for path in Path().iterdir()] == ["git-helm"]


def test_the_certificate_covers_the_service_name_and_extra_configured_names():
    def names():
        certificate = x509.load_pem_x509_certificate(Path("git-helm/keys/cert.pem").read_bytes())
        return set(
            certificate.extensions.get_extension_for_class(
                x509.SubjectAlternativeName
            ).value.get_values_for_type(x509.DNSName)
        )

    init("dev/git")
    assert names() == {
        "*.git-nodes.dev.svc",
        "git",
        "git.dev",
        "git.dev.svc",
        "git.dev.svc.cluster.local",
    }
    change_values(clusterDomain="example.net", extraConfig='host_names = ["code.example.org"]')
    init("dev/git")
    assert names() >= {"git.dev.svc.example.net", "code.example.org"}
    for wrong in ("host_names = [", 'host_names = "git"', 'host_names = ["git:443"]'):
        change_values(extraConfig=wrong)
        assert init("dev/git") == Exit.FAILED


@pytest.mark.parametrize(
    ("pods", "restarted"),
    [
        ("old old old", 2),
        ("old old new", 1),
        ("old-down old old", 0),
        ("old-down old new", 0),
        ("new-down old old", None),
        ("old old-down new-down", None),
        ("new new new", None),
    ],
)
def test_the_updater_does_not_restart_a_ready_pod_while_another_pod_is_down(pods, restarted):
    updater = runpy.run_path(str(CHART / "files/updater.py"))
    listed = [
        updater["Pod"](number, "", "old" in word, "down" not in word)
        for number, word in enumerate(pods.split())
    ]
    assert getattr(updater["next_to_restart"](listed), "name", None) == restarted


def test_a_pod_has_the_same_stop_timeout_as_the_systemd_service():
    template = (CHART / "templates/statefulset.yaml").read_text()
    grace, pause = (
        int(re.search(pattern, template)[1])
        for pattern in (r"GracePeriodSeconds: (\d+)", r'sleep, "(\d+)"')
    )
    assert grace - pause >= int(re.search(r"TimeoutStopSec=(\d+)", UNIT)[1])


@pytest.mark.parametrize("lost", ["values.json", "keys/git-1.pem", "keys/ssh.key"])
def test_a_lost_file_is_reported_instead_of_regenerated(lost, capsys):
    init("dev/git")
    Path("git-helm", lost).unlink()
    assert init("dev/git", "--nodes", "4") == Exit.FAILED
    assert "restore it" in capsys.readouterr().err
    assert not Path("git-helm", lost).exists()


@pytest.mark.parametrize(
    "words",
    [
        "git",
        "../git",
        "dev/Git",
        "dev/git --nodes 31",
        "dev/git --url git",
        "dev/git --force",
        "dev/git --removed git-1",
    ],
)
def test_bad_input_writes_nothing(words):
    assert init(*words.split()) == Exit.USAGE
    assert not list(Path().iterdir())


def test_the_chart_deploys_the_current_release():
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == __version__


def test_the_printed_commands_ask_for_the_image_at_first_and_keep_it_later(capsys):
    init("dev/git")
    assert "--set image.repository=" in capsys.readouterr().err
    init("dev/git", "--nodes", "4")
    assert "-f git-helm/values.json --reset-then-reuse-values\n" in capsys.readouterr().err
