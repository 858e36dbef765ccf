"""``gitquorum init --observability`` and the matching check of ``doctor``."""

import json
from pathlib import Path

import pytest
import yaml

import node.__main__ as command
from node.cli.client.errors import Exit
from node.cli.deploy.machines import init_machines
from node.cli.deploy.observability.files import shipped
from node.cli.deploy.observability.receiver import names_a_receiver, receiver_of
from tests.support.fakes.command_cluster import Recorder

HOOK = "https://example.org/alerts?key=secret"
COMPOSE = ("init", "--compose", "--observability")
FILES = Path(".gitquorum-compose/observability")
ALERTMANAGER = FILES / "alertmanager/alertmanager.yml"


class Shell:
    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def __call__(self, *arguments: str, code: int = 0) -> str:
        assert command.main(list(arguments)) == code
        return " ".join("".join(self._capsys.readouterr()).split())

    def doctor(self, *before: str) -> list[dict[str, str]]:
        command.main([*before, "doctor", "--json"])
        return [
            each for each in json.loads(self._capsys.readouterr().out) if each["check"] == "alerts"
        ]


@pytest.fixture
def shell(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Shell:
    monkeypatch.chdir(tmp_path)
    for name in ("GITQUORUM_HOME", "GITQUORUM_SMTP_PASSWORD"):
        monkeypatch.delenv(name, raising=False)
    Path("compose.yaml").touch()
    return Shell(capsys)


def test_the_command_suggested_by_doctor_adds_an_alert_receiver(shell: Shell) -> None:
    assert "alerts reach nobody" in shell(*COMPOSE)
    (found,) = shell.doctor()
    assert found["state"] == "note"
    assert found["detail"] == "alerts reach nobody"
    said = shell(*found["fix"].replace("URL", HOOK).split()[1:])
    assert "nobody" not in said
    assert "secret" not in said + Path(".env").read_text()
    assert [each["state"] for each in shell.doctor()] == ["ok"]


def test_observability_can_be_added_to_an_existing_project(shell: Shell) -> None:
    shell("init", "--compose", "--cluster", "berlin")
    assert not FILES.exists()
    shell(*COMPOSE)
    assert "COMPOSE_PROFILES=observability\n" in Path(".env").read_text()
    assert (
        '{"cluster": "berlin", "node": "node-3"}'
        in (FILES / "prometheus/prometheus.yml").read_text()
    )


def test_existing_profiles_in_the_env_file_are_not_modified(shell: Shell) -> None:
    shell("init", "--compose", "--broker-cluster")
    assert "add observability to it" in shell(*COMPOSE, code=Exit.FAILED)
    assert not FILES.exists()


def test_a_second_run_preserves_the_receiver_and_edited_rules(shell: Shell) -> None:
    shell(*COMPOSE, "--alert-to", HOOK)
    assert "nothing was changed" in shell(*COMPOSE, "--alert-to", HOOK)
    (FILES / "prometheus/rules.yml").write_text("groups: []\n")
    said = shell(*COMPOSE, "--alert-to", "https://example.org/other")
    assert "ignored --alert-to" in said
    assert "differs from this version's" in said
    assert HOOK in ALERTMANAGER.read_text()
    assert (FILES / "prometheus/rules.yml").read_text() == "groups: []\n"


@pytest.mark.parametrize(
    "name", ["", "grafana", "grafana/admin-password", "grafana/admin-password.new"]
)
def test_a_symbolic_link_is_refused(shell: Shell, tmp_path: Path, name: str) -> None:
    (FILES / name).parent.mkdir(parents=True)
    (FILES / name).symlink_to(tmp_path / "elsewhere")
    assert "is a symbolic link" in shell(*COMPOSE, code=Exit.FAILED)
    assert not (tmp_path / "elsewhere").exists()


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--alert-to example.org", "takes a URL like"),
        ("--alert-to ftp://example.org", "takes a URL like"),
        ("--alert-to https://example.org:x/", "takes a URL like"),
        ("--alert-to http://127.0.0.1:5001/", "refer to Alertmanager's own container"),
        ("--alert-to ops@example.org", "--smtp HOST:PORT"),
        ("--alert-to ops@example.org --smtp example.org", "--smtp HOST:PORT"),
        ("--alert-to ops@example.org --smtp ada:word@example.org:587", "--smtp USER@HOST:PORT"),
        ("--alert-to ops@example.org --smtp ada@example.org:587", "GITQUORUM_SMTP_PASSWORD"),
        ("--alert-to ops@example.org --smtp localhost:25", "refer to Alertmanager's own container"),
        (f"--alert-to {HOOK} --smtp example.org:25", "needs an e-mail address"),
        ("--smtp example.org:25", "needs an e-mail address"),
    ],
)
def test_an_invalid_receiver_is_refused_before_any_file_is_written(
    shell: Shell, options: str, advice: str
) -> None:
    assert advice in shell(*COMPOSE, *options.split(), code=Exit.USAGE)
    assert not FILES.parent.exists()


def test_conflicting_options_are_refused(shell: Shell) -> None:
    assert "needs --observability" in shell(
        "init", "--compose", "--alert-to", HOOK, code=Exit.USAGE
    )
    assert "make the cluster first" in shell(
        "init", "--observability", "--nodes", "5", code=Exit.USAGE
    )
    assert "gitquorum up" in shell("init", "--observability", code=Exit.NOT_FOUND)


@pytest.mark.parametrize(
    ("server", "starttls"),
    [("example.org:587", True), ("example.org:465", False), ("localhost:25", False)],
)
def test_mail_to_a_remote_server_is_always_encrypted(server: str, starttls: bool) -> None:
    receiver = receiver_of("ops@example.org", server, None)
    assert receiver is not None
    assert receiver.settings["require_tls"] is starttls


def test_commented_out_receivers_and_the_watchdog_receiver_are_ignored() -> None:
    plain = shipped("alertmanager.yml")
    hook = "    slack_configs: [{}]\n"
    assert names_a_receiver(plain + hook)
    assert not names_a_receiver(plain + "#" + hook)
    assert not names_a_receiver(plain.replace("- name: watchdog\n", "- name: watchdog\n" + hook))


@pytest.mark.parametrize(
    "write",
    [yaml.safe_dump, json.dumps, lambda tree: yaml.safe_dump(tree, default_flow_style=True)],
)
@pytest.mark.parametrize(
    ("emails", "expected"), [([{"to": "ops@example.org"}], True), ([], False), (None, False)]
)
def test_receivers_are_found_in_a_file_that_a_program_has_written(write, emails, expected) -> None:
    tree = yaml.safe_load(shipped("alertmanager.yml"))
    tree["receivers"] = [
        {"name": "watchdog", "discord_configs": [{"title": "a"}]},
        {"name": "people", "email_configs": emails},
    ]
    assert names_a_receiver(write(tree)) is expected


def test_the_prometheus_config_of_one_machine_also_lists_the_other_machines(
    shell: Shell, tmp_path: Path
) -> None:
    init_machines(
        tmp_path, [f"https://git{number}.example.org" for number in (1, 2, 3)], "berlin", Recorder()
    )
    here = ("-C", "git1.example.org")
    config = Path("git1.example.org/node.toml")
    assert "has no metrics_port" in shell(*here, "init", "--observability", code=Exit.FAILED)
    config.write_text('metrics_port = 3101\nmetrics_host = "0.0.0.0"\n' + config.read_text())
    shell(*here, "init", "--observability", "--alert-to", HOOK)
    (job,) = yaml.safe_load(config.with_name("prometheus.yml").read_text())["scrape_configs"]
    assert job["static_configs"][2] == {
        "targets": ["git3.example.org:3101"],
        "labels": {"cluster": "berlin", "node": "node-3"},
    }
    assert config.with_name("alertmanager.yml").stat().st_mode & 0o077 == 0
