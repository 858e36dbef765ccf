"""Advice names commands that exist and says who may run them.
A refusal for a limit gives the number."""

import re
from functools import cache
from pathlib import Path

import pytest
from typer.main import get_command

from node.__main__ import app
from node.cli.command.commands import SECTIONS
from node.cli.command.lazy import LazyGroup
from node.common import manual

ROOT = Path(__file__).parents[2]
CLIENTS = (
    "node/cli/command/",
    "node/cli/deploy/",
    "node/cli/diagnose/",
    "node/cli/client/",
    "node/cli/backup/",
    "node/cli/importing/",
)
ADVICE = (
    "node/cli/diagnose/doctor/*.py",
    "node/service/checks/*.py",
    "node/common/crypto/validity.py",
    "docs/run/monitoring.md",
)
CALL = re.compile(
    r"""(?:[`"(]|[:;&] |run )gitquorum (?:-C \S+ )?([a-z][a-z-]+)(?: ([a-z][a-z-]+))?"""
)


def test_advice_names_only_commands_that_exist():
    commands = {name: entry for section in SECTIONS.values() for name, entry in section.items()}
    calls = {
        call
        for pattern in ADVICE
        for path in ROOT.glob(pattern)
        for call in CALL.findall(path.read_text())
    }
    assert ("renew-certificate", "") in calls
    for name, verb in calls:
        assert name in commands, f"gitquorum {name}"
        if verb and isinstance(commands[name], LazyGroup):
            assert verb in commands[name].list_commands(None), f"gitquorum {name} {verb}"


COMMAND = re.compile(
    r"""(?:^|[`'(]|[:;,] |(?:run|with|or|see|See) )"""
    r"""gitquorum ((?:[^\s;,.()'`]|\.\w| (?!gitquorum))+)"""
)
LONG_STRING = re.compile(r'(?P<docstring>^ *r?)?"""(?P<text>.*?)"""', re.DOTALL | re.MULTILINE)
CONTINUATION = re.compile(r'(?<= )"\n +f?"')
"""The place where a string continues on the next line."""
STRING = re.compile(r'"([^"\n]*)"')
PROSE = [
    "does",
    "has",
    "is",
    "offers",
    "supports",
    "needs",
    "and",
    "or",
    "cannot",
    "can",
    "webhook",
    "node",
    "nodes",
]
"""The words that follow the product's name in a sentence."""
FOR_ANYONE = (
    "node/records/access",
    "node/service/records",
    "node/service/hooks",
    "node/service/archives",
    "node/service/sign_in",
    "node/service/write",
    "node/service/repositories",
    "api/git",
    "api/github",
)
PRIVILEGED = re.compile(
    r"gitquorum (doctor|audit|upgrade|node|verify|access export"
    r"|user (add|link)|group (add|rename|remove))"
)
ONLY_ADMINS_SEE = "there is no account or group", "check the spelling, or add it with"
LIMIT = re.compile(r"(?i)too (many|large|long)\b|is full\b")
WITHOUT_NUMBER = (
    "waited too long",  # earlier releases recognize this sentence
    "disk",
    "attempt's ID",
    "File name too long",  # git's own words
    "too large|",
)


def _as_short_strings(found):
    if found["docstring"] is not None:
        return ""
    return "\n".join(f'"{line}"' for line in found["text"].replace('"', "'").splitlines())


@cache
def messages():
    """Returns the file and the text of every string in the source, except docstrings.
    A value is written as its code."""
    paths = (path for folder in ("node", "api") for path in (ROOT / folder).rglob("*.py"))
    sources = (
        (str(path.relative_to(ROOT)), LONG_STRING.sub(_as_short_strings, path.read_text()))
        for path in paths
    )
    return [
        (file, text)
        for file, source in sources
        for text in STRING.findall(CONTINUATION.sub("", source))
        if " " in text
    ]


def test_messages_refer_to_the_manual_by_a_command_that_works():
    topics = {topic for _, text in messages() for topic in manual.REFERENCE.findall(text)}
    assert len(topics) > 30
    assert [topic for topic in topics if not manual.look_up(topic)] == []
    # The descriptions of the settings appear only in the manual, where their paths become links.
    with_paths = {file for file, text in messages() if re.search(r"docs/\w+/[\w-]+\.md", text)}
    assert {file.rpartition("/")[0] for file in with_paths} == {"node/config"}


@pytest.mark.slow
def test_messages_name_only_commands_and_options_that_exist():
    root = get_command(app)
    checked = 0
    wrong = []
    load = cache(lambda group, name: group.get_command(None, name))
    for file, text in messages():
        for call in COMMAND.findall(re.sub(r"\{[^{}]*\}", "VALUE", text)):
            command = root
            words = call.split()
            while words and hasattr(command, "list_commands") and words[0] in command.commands:
                command = load(command, words.pop(0))
            if hasattr(command, "list_commands"):
                is_open = command is root and words and words[0] in PROSE
                if words and re.fullmatch("[a-z][a-z-]+", words[0]) and not is_open:
                    wrong.append((file, call))
                continue
            options = {
                "--help",
                *(name for each in command.params for name in (*each.opts, *each.secondary_opts)),
            }
            wrong += [
                (file, call)
                for word in words
                if re.fullmatch("--[a-z-]+", word) and word not in options
            ]
            checked += 1
    assert checked > 200
    assert wrong == []


def test_a_message_for_any_user_says_who_may_run_a_privileged_command():
    privileged = [
        text for file, text in messages() if file.startswith(FOR_ANYONE) and PRIVILEGED.search(text)
    ]
    assert len(privileged) > 3
    assert [
        text
        for text in privileged
        if not re.search("admin|operator", text) and not text.startswith(ONLY_ADMINS_SEE)
    ] == []


def test_a_refusal_for_a_limit_gives_the_number():
    refusals = [
        (file, text)
        for file, text in messages()
        if LIMIT.search(text) and not file.startswith(CLIENTS)
    ]
    # The others are titles.
    refusals = [(file, text) for file, text in refusals if re.search("[:;.,(]|oo many", text)]
    vague = [each for each in refusals if not re.search(r"(?i)\{[^}]*(max|most|limit)|\d", each[1])]
    assert len(refusals) > 15
    assert [
        (file, text)
        for file, text in vague
        if file != "api/problems.py" and not any(map(text.count, WITHOUT_NUMBER))
    ] == []
