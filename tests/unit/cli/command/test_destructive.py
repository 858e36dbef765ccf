"""No suggested command destroys data.
Destructive commands prompt in interactive use. A script needs consent only for what it does not
name."""

import io
import os
import shlex
import subprocess
import sys

import pytest

from node.__main__ import main
from node.cli.client.errors import Exit
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from tests.support.fakes.canned_server import Server, answering


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("GITQUORUM_HOME", str(tmp_path))
    (node,) = init(Home(tmp_path), nodes=1).nodes
    (node.data / "ada/web.git").mkdir(parents=True)
    return Home(tmp_path)


def type_on_terminal(monkeypatch, answer):
    monkeypatch.setattr("node.cli.command.options.run_by_script", lambda: False)
    monkeypatch.setattr(sys, "stdin", type("Keyboard", (io.StringIO,), {})(answer))
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: True)


@pytest.mark.parametrize("command", ["down --purge", "init --force"])
@pytest.mark.parametrize(
    ("answer", "flag", "deleted"),
    [("\n", "", False), ("y\n", "", True), ("", "-y", True)],
)
def test_deleting_a_cluster_lists_what_will_be_lost(
    home, monkeypatch, capsys, command, answer, flag, deleted
):
    (home.folder / "node-fetch").mkdir()
    type_on_terminal(monkeypatch, answer)
    assert main(f"{command} {flag}".split()) == (Exit.OK if deleted else Exit.FAILED)
    assert "1 repository (ada/web)" in capsys.readouterr().err
    assert (home.folder / "node-1/data/ada/web.git").exists() != deleted
    assert (home.folder / "node-fetch").exists()


def test_without_a_terminal_consent_is_refused_with_the_command_that_gives_it(
    home, monkeypatch, capsys
):
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    assert main(["init", "--force"]) == Exit.USAGE
    assert (home.folder / "node-1/data/ada/web.git").exists()
    printed = capsys.readouterr().err.splitlines()[-1].rpartition(": ")[2]
    assert printed == "gitquorum init --force --yes"
    assert main(printed.split()[1:]) == Exit.OK
    assert not (home.folder / "node-1/data/ada/web.git").exists()


def test_a_dry_run_of_a_purge_deletes_nothing(home, capsys):
    assert main(["down", "--purge", "--dry-run", "--yes"]) == Exit.OK
    assert "1 repository (ada/web)" in capsys.readouterr().out
    assert (home.folder / "node-1/data/ada/web.git").exists()


@pytest.mark.parametrize("in_script", [False, True])
def test_a_script_on_a_real_terminal_is_not_prompted(home, monkeypatch, in_script):
    monkeypatch.delenv("MAKELEVEL", raising=False)
    command = [sys.executable, "-m", "node", "down", "--purge"]
    if in_script:
        script = home.folder / "clean.sh"
        script.write_text(f"{shlex.join(command)}\nexit $?\n")
        command = ["sh", script]
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as tty:
        keys.write(b"n\n")
        code = subprocess.call(command, stdin=tty, stdout=tty, stderr=tty, timeout=120)
    assert code == (Exit.OK if in_script else Exit.FAILED)
    assert (home.folder / "node-1/data/ada/web.git").exists() != in_script


@pytest.mark.parametrize("launcher", ["python", "command line", "timeout"])
def test_a_python_script_and_a_wrapped_command_count_as_scripts(tmp_path, monkeypatch, launcher):
    monkeypatch.delenv("MAKELEVEL", raising=False)
    probe = [sys.executable, "-c", "from node.cli.command.scripts import *; assert run_by_script()"]
    script = tmp_path / "script"
    if launcher == "python":
        script.write_text(f"import subprocess; subprocess.check_call({probe})")
        command = [sys.executable, script]
    elif launcher == "command line":
        line = f"{shlex.join(probe)}; exit $?"
        script.write_text(f"import os; assert os.system({line!r}) == 0")
        command = [sys.executable, script]
    else:
        script.write_text(f"timeout 100 {shlex.join(probe)}\nexit $?\n")
        command = ["setsid", "--wait", "--ctty", "sh", script, "-c", "its own option"]
    keyboard, terminal = os.openpty()
    with open(keyboard), open(terminal) as tty:
        assert subprocess.call(command, stdin=tty, timeout=120) == 0


@pytest.mark.parametrize(
    "command",
    [
        "hook remove ci",
        "key remove old --user ada",
        "token revoke old --repo ada/web",
        "token revoke --all --user ada",
        "ssh rotate --finish",
    ],
)
def test_declining_the_prompt_sends_no_request(home, monkeypatch, capsys, command):
    type_on_terminal(monkeypatch, "n\n")
    with answering(Server()) as node:
        monkeypatch.setenv("GITQUORUM_NODE", node.url)
        assert main(command.split()) == Exit.FAILED
    assert "canceled" in capsys.readouterr().err
    assert not node.asked


def test_purging_a_folder_without_a_cluster_deletes_nothing(tmp_path):
    (tmp_path / "broker").mkdir()
    (tmp_path / "passwords.json").touch()
    assert main(["-C", str(tmp_path), "down", "--purge"]) == Exit.OK
    assert {path.name for path in tmp_path.iterdir()} == {"broker", "passwords.json"}


def test_no_suggested_command_deletes_the_cluster(home, capsys):
    assert main(["up", "--base-port", "4001"]) == Exit.USAGE
    assert main(["init"]) == Exit.FAILED
    home.file.write_text("{")
    assert main(["status"]) == Exit.FAILED
    advice = capsys.readouterr().err
    assert "--purge" not in advice
    assert "--force" not in advice
