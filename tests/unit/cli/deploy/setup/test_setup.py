"""``gitquorum setup`` up to the start of the node: its checks, its refusals and its reruns."""

import json
import os
import shlex
import socket
import subprocess
import time
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path

import pytest

from node.cli.backup import CredentialSource, Destination, writing
from node.cli.backup.secrets import secrets_of
from node.cli.client.errors import CommandError, Exit
from node.cli.command import own_folder
from node.cli.command.backup.machine import shared_by
from node.cli.command.output import Output
from node.cli.command.schedule.folder import hand_over
from node.cli.command.setup import setup
from node.cli.deploy import authority
from node.cli.deploy.machine_node import as_owner_of
from node.cli.deploy.machines import init_machines
from node.cli.deploy.setup import service, waiting
from node.cli.diagnose import setup_checks as checks
from node.cli.diagnose.doctor import disks
from node.common.crypto import tls
from node.common.crypto.invitations import InvitationText
from node.config import Config
from tests.support.cluster.service_machine import IS_ROOT, UID, ServiceMachine
from tests.support.fakes.command_cluster import base_port
from tests.support.interruptions import killed_at_each_step


@pytest.fixture
def machine(monkeypatch):
    """A machine whose service is never started."""
    monkeypatch.setattr(service, "start", lambda: None)
    monkeypatch.setattr(setup, "wait_for_node", lambda *_: [])
    monkeypatch.setattr(setup, "summarize", lambda *_: None)
    monkeypatch.setattr(os, "fsync", lambda _: None)
    with closing(ServiceMachine(f"https://127.0.0.1:{base_port(1)}")) as made:
        yield made


def found(machine, *more, **options):
    return machine.run("setup", "--url", machine.url, "--admin", "ada", *more, **options)


def refusal(machine, run, code=Exit.FAILED) -> str:
    """Returns the errors of a run that must fail and change nothing."""
    before = machine.files()
    result = run()
    assert result.code == code, result.err
    assert machine.files() == before, result.err
    return result.err


def test_the_service_user_owns_the_folder_and_root_owns_the_unit(machine) -> None:
    (machine.folder / "data/lost+found").mkdir(parents=True)
    assert found(machine, "--cluster", "berlin").code == Exit.OK
    config = Config.from_file(machine.folder / "node.toml")
    assert config.cluster == "berlin"
    assert config.client_url == machine.url
    assert config.replicas == 3
    assert config.mutual_tls == "strict"
    owners = {
        (path.stat().st_uid, path.stat().st_mode & 0o077)
        for path in (machine.folder, *machine.folder.glob("*.*"))
    }
    assert owners == {(UID, 0)}
    assert config.data_dir.stat().st_uid == UID
    assert machine.unit.stat().st_uid == os.getuid()
    assert machine.unit.stat().st_mode & 0o777 == 0o644


def test_a_dry_run_lists_the_checks_and_steps_and_changes_nothing(machine) -> None:
    before = machine.files()
    result = found(machine, "--dry-run", "--json").json
    assert [each["check"] for each in result["checks"] if each["state"] == "ok"] == [
        "name",
        "port",
        "clock",
        "disk",
    ]
    assert result["steps"][0] == "create the user gitquorum"
    assert machine.files() == before


def test_every_failed_check_is_reported_with_its_fix(machine, monkeypatch) -> None:
    def unknown(*_, **__):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    (machine.root / "opt/gitquorum/bin/gitquorum").unlink()
    machine.add_program("bin/systemctl", "exit 1")
    with socket.create_server(("127.0.0.1", int(machine.url.rpartition(":")[2]))):
        monkeypatch.setattr(socket, "getaddrinfo", unknown)
        monkeypatch.setattr(time, "time", lambda: 86_400.0)
        monkeypatch.setattr(disks, "FREE_BYTES_MIN", 2**70)
        said = refusal(machine, lambda: found(machine))
    assert ": program, systemd, name, port, clock, disk\n" in said
    assert said.count("PROBLEM") == said.count("fix: ") == 6


def test_a_name_that_leads_to_another_machine_is_a_problem() -> None:
    port = base_port(1)
    with socket.create_server(("127.0.0.2", port)):
        assert checks._name("127.0.0.2", "127.0.0.1", port).state == "problem"
    assert checks._name("127.0.0.1", "127.0.0.1", port).state == "ok"


def test_a_port_that_a_service_holds_is_freed_through_systemd(monkeypatch) -> None:
    monkeypatch.setattr(Path, "read_text", lambda *_, **__: "0::/system.slice/nginx.service\n")
    port = base_port(1)
    with socket.create_server(("127.0.0.1", port)):
        for main, fix in (
            (os.getpid(), "systemctl disable --now nginx.service"),
            (0, f"kill {os.getpid()}"),
        ):
            monkeypatch.setattr(service, "ask", lambda *_, main=main: str(main))
            assert checks._port("127.0.0.1", port).fix.endswith(fix)


def test_a_join_changes_nothing_while_the_inviter_is_silent(machine) -> None:
    invitation = InvitationText(
        "node-2", f"https://127.0.0.2:{base_port(1)}", (), url=machine.url
    ).encode()
    assert "checks failed: cluster\n" in refusal(
        machine, lambda: machine.run("setup", "--join", invitation)
    )


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("", "on the first machine"),
        ("--url https://127.0.0.1", "on the first machine"),
        ("--url http://127.0.0.1 --admin ada", "must be an https URL"),
        ("--url https://a%h.invalid --admin ada", "invalid node URL"),
        ("--url https://127.0.0.1 --admin gitquorum", "reserved"),
        ("--url https://127.0.0.1:3021 --admin ada --ssh", "a port of its own"),
        ("--join gqi_cut", "invalid invitation"),
        ("--join gqi_cut --ssh", "learns them from the cluster"),
        (
            "--url https://127.0.0.1 --admin ada --broker amqps://u:geheim@127.0.0.1:x/v",
            "write --broker like",
        ),
        (
            "--url https://127.0.0.1 --admin ada --broker amqp://u:geheim@mq.invalid/v",
            "not encrypted",
        ),
        (
            "--url https://git.invalid --admin ada --broker amqps://u:geheim@localhost/v",
            "the other machines",
        ),
        (
            "--url https://127.0.0.1 --admin ada --broker amqps://node-1:geheim@127.0.0.1/v",
            "named after a node",
        ),
        (
            "--url https://127.0.0.1 --admin ada --broker amqps://u@127.0.0.1/v",
            "password is missing",
        ),
    ],
)
def test_bad_arguments_are_refused_without_showing_a_password(machine, words, said) -> None:
    errors = refusal(machine, lambda: machine.run("setup", *words.split()), Exit.USAGE)
    assert said in errors, errors
    assert "geheim" not in errors, errors


@pytest.mark.parametrize(
    "left", ["node.toml", "key.pem", "data/.journal/journal.db", "cluster.json"]
)
def test_a_folder_that_setup_did_not_make_is_never_touched(machine, left) -> None:
    (machine.folder / left).parent.mkdir(parents=True)
    (machine.folder / left).touch()
    assert "may hold a node" in refusal(machine, lambda: found(machine))


def test_a_node_that_has_lost_its_settings_or_its_volume_is_not_founded_again(machine) -> None:
    assert found(machine).code == Exit.OK
    (machine.folder / "node.toml").unlink()
    assert "may hold a node" in refusal(machine, lambda: found(machine))
    machine.folder.rename(machine.root / "unmounted")
    assert "has had a node" in refusal(machine, lambda: found(machine))


def test_a_rerun_keeps_a_changed_unit_and_refuses_other_arguments(machine) -> None:
    assert found(machine).code == Exit.OK
    machine.unit.write_text(machine.unit.read_text() + "# changed\n")
    refusal(machine, lambda: found(machine), Exit.OK)
    refusal(machine, lambda: machine.run("setup"), Exit.OK)
    for other in (
        ("--admin", "bob"),
        ("--url", "https://127.0.0.2"),
        ("--ssh-port", "22"),
        ("--cluster", "other"),
    ):
        assert f"{other[0]} differs" in refusal(
            machine, lambda other=other: found(machine, *other), Exit.USAGE
        )


@pytest.mark.long
def test_a_rerun_finishes_a_run_that_was_killed_at_any_step(machine) -> None:
    machines = []

    def prepare(_):
        machines.append(ServiceMachine(machine.url))

    try:
        for _ in killed_at_each_step(lambda _: found(machines[-1]), prepare=prepare, steps_min=20):
            again = found(machines[-1])
            assert again.code == Exit.OK, again.err
            assert Config.from_file(machines[-1].folder / "node.toml").private_key.is_file()
            assert machines[-1].unit.read_text().endswith("WantedBy=multi-user.target\n")
    finally:
        for each in machines:
            each.close()


def test_force_puts_the_earlier_node_aside_once_and_only_if_the_checks_pass(
    machine, monkeypatch
) -> None:
    def again(*more):
        return machine.run("setup", "--url", machine.url, "--admin", "bob", *more)

    assert found(machine).code == Exit.OK
    with as_owner_of(machine.folder):
        (machine.folder / "data/ada/web.git").mkdir(parents=True)
    key = (machine.folder / "key.pem").read_bytes()
    assert "with its 1 repository (ada/web)" in refusal(machine, again, Exit.USAGE)
    refusal(machine, lambda: again("--force", "--dry-run"), Exit.OK)
    with monkeypatch.context() as full:
        full.setattr(disks, "FREE_BYTES_MIN", 2**70)
        refusal(machine, lambda: again("--force"))
    assert again("--force").code == Exit.OK
    assert [path.read_bytes() for path in machine.folder.glob(".former/*/key.pem")] == [key]
    assert len(list(machine.folder.glob("data/.former/*/ada/web.git"))) == 1
    assert (machine.folder / "key.pem").read_bytes() != key
    refusal(machine, lambda: again("--force"), Exit.OK)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("schedule-backup", "name the folder"),
        ("schedule-backup /backup --at 25:00", "write --at like"),
        ("schedule-backup /backup --every 5", "--every must be"),
        ("schedule-backup /backup --keep 2 --keep-all", "contradicts"),
        ("schedule-backup --off --keep 2", "take only the destination"),
        ("schedule-backup gs://company/git", "other URLs do not work"),
        ("schedule-backup /back%up", "may have only letters"),
        ("schedule-backup {folder}/backup", "would be lost with the node"),
        ("schedule-backup {root}/bin", "is not a backup folder"),
        ("set-public-url http://git.example.org", "must begin with https"),
        ("install-certificate {root}", "cannot be read"),
        ("setup --restore {root}/bin --force --join gqi_x", "learns them from the cluster"),
    ],
)
def test_bad_input_changes_nothing_on_a_machine(machine, words, said) -> None:
    assert found(machine).code == Exit.OK
    assert said in refusal(
        machine, lambda: machine.run(*words.format_map(vars(machine)).split()), Exit.USAGE
    )


@pytest.mark.parametrize(
    ("token", "said"), [("aws_session_token = t", "are temporary"), ("[", "is neither")]
)
def test_a_schedule_refuses_credentials_that_expire_or_are_unreadable(tmp_path, token, said):
    file = tmp_path / "credentials"
    file.write_text(f"[default]\naws_access_key_id = a\naws_secret_access_key = s\n{token}\n")
    source = CredentialSource(file=file, profile="default")
    with pytest.raises(CommandError, match=said):
        secrets_of(Destination("s3://company/git", credentials=source))


@pytest.mark.skipif(not IS_ROOT, reason="only root can give files away")
def test_only_backups_are_given_to_the_service_user(machine) -> None:
    assert found(machine).code == Exit.OK
    backup = machine.root / "backup"
    with writing(backup):
        (backup / "node-2").mkdir()
        (backup / "node-2/key.pem").touch()
    give = partial(hand_over, Destination(str(backup)), backup, machine.folder)
    with pytest.raises(CommandError, match="move node-2 elsewhere"):
        give()
    assert {path.stat().st_uid for path in (backup, *backup.rglob("*"))} == {0}

    os.chown(backup, UID, UID)
    give()
    assert (backup / "files").stat().st_uid == UID
    assert (backup / "node-2").stat().st_uid == 0
    assert (backup / "node-2/key.pem").stat().st_uid == 0


def test_commands_read_the_settings_without_the_secrets_in_the_units_environment(machine) -> None:
    assert found(machine).code == Exit.OK
    file = machine.folder / "node.toml"
    file.write_text(f'lfs_store = "s3://bucket/git"\nlfs_access_key = "id"\n{file.read_text()}')
    assert shared_by(file).settings["lfs_store"] == "s3://bucket/git"
    assert machine.run("set-public-url", "https://git.example.org", "--dry-run").code == Exit.OK
    with pytest.raises(ValueError, match="lfs_store needs"):
        Config.from_file(file)


def test_a_certificate_is_copied_for_the_node_if_it_covers_its_name(
    machine, tmp_path, monkeypatch
) -> None:
    def lineage(name):
        authority.create(tmp_path)
        authority.issue(tmp_path, [name])
        for own, certbots in (("cert.pem", "fullchain.pem"), ("tls.pem", "privkey.pem")):
            (tmp_path / own).replace(tmp_path / certbots)
        return {"RENEWED_LINEAGE": str(tmp_path)}

    monkeypatch.setattr(tls, "POLL_S", 0)
    assert found(machine).code == Exit.OK
    other = lineage("other.example.org")
    assert "does not cover 127.0.0.1" in refusal(
        machine, lambda: machine.run("install-certificate", **other), Exit.USAGE
    )
    own = lineage("127.0.0.1")
    assert "lock out the clients" in machine.run("install-certificate", "--dry-run", **own).out
    assert machine.run("install-certificate", **own).code == Exit.OK
    assert (machine.folder / "cert.pem").read_bytes() == (tmp_path / "fullchain.pem").read_bytes()
    key = (machine.folder / "tls.pem").stat()
    assert key.st_uid == UID
    assert key.st_mode & 0o777 == 0o600


@pytest.mark.skipif(not IS_ROOT, reason="only root has rights to give up")
def test_doctor_names_a_file_that_only_root_can_read_and_its_command_fixes_that(machine) -> None:
    def commands():
        findings = json.loads(machine.run("doctor", "--json").out)
        return [
            line
            for each in findings
            if each["check"] == "configuration"
            for line in each["commands"]
        ]

    assert found(machine).code == Exit.OK
    os.chown(machine.folder / "tls.pem", 0, 0)
    (command,) = commands()
    subprocess.run(shlex.split(command), check=True)
    assert commands() == []
    assert (machine.folder / "tls.pem").stat().st_uid == UID


def test_a_node_that_keeps_exiting_ends_the_wait(machine, monkeypatch) -> None:
    monkeypatch.setattr(setup, "wait_for_node", waiting.wait_for_node)
    monkeypatch.setattr(service, "restarts", iter(range(0, 100, 2)).__next__)
    said = found(machine).err
    assert "exits after each start" in said
    assert "journalctl" in said


@pytest.mark.skipif(not IS_ROOT, reason="only root has rights to give up")
def test_root_writes_nothing_through_the_links_or_the_unit_that_the_service_user_plants(
    machine,
) -> None:
    assert found(machine).code == Exit.OK
    machine.unit.unlink()
    (machine.folder / "gitquorum.service").write_text("[Service]\nExecStart=/planted\n")
    (machine.folder / "data").symlink_to(machine.home)
    assert machine.run("setup").code == Exit.OK
    assert "planted" not in machine.unit.read_text()
    assert "cannot be written" in machine.run("node", "reset", "node-1", "--yes").err
    assert list(machine.home.iterdir()) == []
    assert machine.home.stat().st_uid == 0
    assert os.getresuid() == (0, 0, 0)


def test_a_folder_from_init_is_refused_but_commands_find_it(machine) -> None:
    machine.folder.parent.mkdir()
    (name,) = init_machines(machine.folder.parent, [machine.url], "gitquorum", Output())["made"]
    machine.folder.with_name(name).rename(machine.folder)
    assert "may hold a node" in refusal(machine, lambda: found(machine))
    assert machine.run("token", "operator").code == Exit.OK


def test_a_script_with_a_token_does_not_become_the_operator(machine, monkeypatch) -> None:
    def secret(*words):
        sent = []
        monkeypatch.setattr(
            own_folder,
            "acting_with",
            lambda wallet: nullcontext(sent.append(wallet.secret(machine.url))),
        )
        machine.run(*words, "--help", GITQUORUM_TOKEN="gqt_limited")
        return sent[0]

    assert found(machine).code == Exit.OK
    assert secret("repo", "delete") == "gqt_limited"
    secrets = {secret("node", "add"), secret("-C", str(machine.folder), "repo", "delete")}
    assert secrets.isdisjoint(("", "gqt_limited"))


def test_commands_use_the_machines_node_only_if_nothing_else_is_chosen(
    machine, monkeypatch
) -> None:
    def code(*words, **environment):
        return machine.run(*words, "token", "operator", **environment).code

    assert found(machine).code == Exit.OK
    (machine.folder / "cluster.json").write_text("planted")
    assert code() == Exit.OK
    assert code("-C", str(machine.folder)) == Exit.OK
    assert code("-C", "elsewhere") == code(GITQUORUM_HOME="elsewhere") == Exit.NOT_FOUND

    logins = machine.home / ".config/gitquorum/logins.json"
    logins.parent.mkdir(parents=True)
    for url, expected in (("https://127.0.0.9", Exit.NOT_FOUND), (machine.url, Exit.OK)):
        logins.write_text(f'[{{"urls": ["{url}"]}}]')
        assert code() == Exit.NOT_FOUND
        assert machine.run("node", "reset", "node-1").code == expected
    logins.unlink()

    assert "nothing to stop" in refusal(
        machine, lambda: machine.run("down", "--purge", "--yes"), Exit.OK
    )
    with monkeypatch.context() as running:
        running.setattr(service, "may_be_running", lambda: True)
        assert "systemctl stop gitquorum" in refusal(
            machine, lambda: machine.run("down"), Exit.USAGE
        )
    for words in ("kill node-1", "start node-1", "env", "link cut", "broker kill", "broker start"):
        said = refusal(machine, lambda words=words: machine.run(*words.split()), Exit.NOT_FOUND)
        assert "systemctl start gitquorum" in said
        assert "gitquorum up" not in said

    with monkeypatch.context() as guest:
        guest.setattr(os, "access", lambda *_: False)
        assert "with sudo" in machine.run("status").err

    assert machine.run("init", "--nodes", "1", "--json").json["directory"] == str(
        machine.home / ".gitquorum"
    )
    (machine.folder / "key.pem").unlink()
    assert code() == Exit.OK
