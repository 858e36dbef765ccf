"""The help shows what a user types, and wraps at the terminal's width."""

import re

import pytest
from typer.main import get_command

from node.__main__ import app, main
from node.cli.command.help import arguments_of, options_of
from node.cli.command.lazy import LazyGroup

PYTHON_TYPE = re.compile(r"<(?!num>)\w|\b(bool|str|int|float|datetime|PosixPath|None)\b|list\[")


def commands_in(command, words=()):
    yield words, command
    for name, each in getattr(command, "commands", {}).items():
        yield from commands_in(each, (*words, name))


@pytest.fixture(scope="module")
def commands():
    return dict(commands_in(get_command(app)))


@pytest.mark.long
def test_no_help_shows_a_python_type(commands, capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "400")
    assert ("serve",) in commands
    for words, command in commands.items():
        command.main(["--help"], prog_name="gitquorum", standalone_mode=False)
        text = capsys.readouterr().out
        assert "--help" in text, words
        assert PYTHON_TYPE.findall(text) == [], words


def test_every_argument_and_option_is_explained(commands):
    for words, command in commands.items():
        unexplained = [each.name for each in command.params if not (each.help or each.hidden)]
        assert unexplained == [], words


def test_no_argument_repeats_the_brackets_and_dots_that_the_help_adds(commands):
    for words, command in commands.items():
        names = " ".join(each.name for each in arguments_of(command.params))
        assert not re.search(r"\[\[|[.…]\.{3}", names), words


@pytest.mark.parametrize(
    ("words", "name"),
    [
        ("down", "--purge"),
        ("down", "-y, --yes"),
        ("repo protect", "--strict, --no-strict"),
        ("repo protect", "--push NAME"),
        ("repo protect", "--node NODE"),
        ("repo import", "--jobs N"),
        ("repo create", "--object-format sha1|sha256"),
        ("audit", "--since TIME"),
    ],
)
def test_an_option_shows_its_value_and_a_switch_shows_none(commands, words, name):
    options = options_of(commands[tuple(words.split())].params)
    assert name in [each.name for each in options]


def test_an_option_shows_its_range_and_its_default(commands):
    texts = dict(options_of(commands["repo", "search"].params))
    assert texts["--limit N"].endswith("From 1 to 1,000. Default: 100.")


def test_a_usage_error_shows_the_arguments_as_the_help_does(capsys, monkeypatch, tmp_path):
    monkeypatch.setattr("typer.rich_utils.MAX_WIDTH", 200)
    assert main(["-C", str(tmp_path), "repo", "protect"]) == 2
    assert "[OPTIONS] OWNER[/REPO] [PATTERN]" in capsys.readouterr().err


def test_the_help_of_a_command_has_one_line_for_each_paragraph():
    group = LazyGroup(commands={"fork": "repo.repositories:fork"})
    summary, details = group.commands["fork"].help.split("\n\n")
    assert "\n" not in summary
    assert "\n" not in details


def test_a_list_of_commands_joins_the_lines_of_a_summary(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "200")
    group = LazyGroup(commands={"up": "local.up:command"})
    group.main(["--help"], prog_name="gitquorum", standalone_mode=False)
    assert "that are down. Returns when" in capsys.readouterr().out
