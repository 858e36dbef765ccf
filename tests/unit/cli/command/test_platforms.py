"""The client needs nothing that only Unix has, and the other commands say what they need."""

import shlex
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from node.__main__ import main
from node.cli.client.errors import Exit
from node.cli.command import platforms
from node.cli.command.local.up import _program
from node.cli.deploy.local.home import FOLDER, Home
from node.common.platform.locks import holding
from node.common.text.shell import quoted
from tests.support.commands import entries


def test_the_import_contract_covers_every_command_that_runs_on_windows():
    settings = tomllib.loads((Path(__file__).parents[4] / "pyproject.toml").read_text())
    contracts = settings["tool"]["importlinter"]["contracts"]
    (contract,) = (each for each in contracts if "fcntl" in each.get("forbidden_modules", ()))
    covered = tuple(f"{module}." for module in contract["source_modules"])
    modules = {
        f"node.cli.command.{entry.partition(':')[0]}."
        for command, entry in entries().items()
        if platforms.runs_on("win32", command)
    }
    assert len(modules) > 30
    assert [each for each in modules if not each.startswith(covered)] == []


def test_only_commands_that_exist_are_said_to_need_linux():
    names = {name for command in entries() for name in (command, command.partition(" ")[0])}
    assert (platforms.RUN_NODES | platforms.USE_NODE_KEYS) - names == set()


@pytest.mark.parametrize("words", ["up --nodes 3", "link cut", "serve", "node join"])
def test_a_command_for_nodes_names_wsl_and_compose(words, monkeypatch, capsys, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        "node.cli.command.lazy.runs_here", lambda it: platforms.runs_on("darwin", it)
    )
    assert main(words.split()) == Exit.USAGE
    assert capsys.readouterr().err == (
        f"gitquorum: {words.partition(' --')[0]} needs Linux, so run it on a node's machine, "
        "in WSL, or in a container of Docker Compose\n"
    )
    assert main([*words.split(), "--help"]) == Exit.OK
    assert list(tmp_path.iterdir()) == []


def test_macos_can_write_the_files_of_a_deployment_and_windows_cannot():
    assert platforms.runs_on("darwin", "init")
    assert not platforms.runs_on("win32", "init")


def test_a_character_that_the_terminal_lacks_does_not_fail_a_command():
    program = "from node.common.platform import console; console.prepare(); print('\\u2013')"
    environment = {"PYTHONIOENCODING": "latin-1"}
    printed = subprocess.check_output([sys.executable, "-c", program], env=environment)
    assert printed == b"\\u2013\n"


def test_readers_share_a_lock_and_a_writer_has_it_alone(tmp_path):
    busy = BlockingIOError()
    with (
        holding(tmp_path, busy, shared=True),
        holding(tmp_path, busy, shared=True),
        pytest.raises(BlockingIOError),
        holding(tmp_path, busy),
    ):
        pass
    with holding(tmp_path, busy):
        pass


@pytest.mark.parametrize(
    ("word", "printed"),
    [
        ("https://git.example.org", "https://git.example.org"),
        (r"C:\Users\Jörg O'Neil", '"C:\\Users\\Jörg O\'Neil"'),
        ("D:\\", '"D:\\\\"'),
        (r"\\files\c$\it's", r"'\\files\c$\it''s'"),
        ("", '""'),
    ],
)
def test_a_word_is_quoted_for_the_shells_of_windows(word, printed, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "win32")
        found = quoted(word)
    assert found == printed


def test_the_next_steps_can_be_pasted_whatever_the_paths_contain(tmp_path, monkeypatch):
    folder = tmp_path / "Ada's $HOME; (new)"
    monkeypatch.setattr(sys, "argv", [str(folder / "gitquorum")])
    words = shlex.split(_program(Home(folder / FOLDER)))
    assert words == [str(folder / "gitquorum"), "-C", str(folder / FOLDER)]
