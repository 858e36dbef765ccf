"""Writes ``reference/commands.md`` from the commands' help texts; a test runs it with ``--check``.

It reads the declarations and not the printed help, so the terminal's width does not matter.
"""

import re
from collections.abc import Iterator
from typing import get_args

from typer.core import TyperCommand, TyperGroup
from typer.main import get_command

from node.__main__ import app
from node.cli.command.commands import SECTIONS
from node.cli.command.help import Row, arguments_of, options_of
from node.cli.command.lazy import LazyGroup
from node.cli.command.options import At, Json, Yes
from tools.generate.pages import DOCS, filled, with_urls_as_code, write_or_check

PAGE = DOCS / "reference/commands.md"
COMMON = tuple(get_args(each)[1].help for each in (At, Json, Yes))
"""The help texts of the options that the page explains only once."""
CODE = re.compile(r"((?<![\w-])--[a-z][a-z0-9-]*|\b[A-Z]+_[A-Z_]+\b)")
"""Matches options and environment variables."""


def markdown(text: str) -> str:
    """Returns plain text as Markdown, with options, environment variables and URLs as code."""
    escaped = re.sub(r"[\\`*<\[|~$]", r"\\\g<0>", text)
    return with_urls_as_code(CODE.sub(r"`\1`", escaped))


def table(heading: str, rows: list[Row]) -> str:
    lines = [f"| {heading} | Meaning |", "|---|---|"]
    for row in rows:
        name = row.name.replace("|", r"\|")
        lines.append(f"| `{name}` | {markdown(row.text)} |")
    return "\n".join(lines)


def is_common(option: Row) -> bool:
    return option.text.startswith(COMMON)


def commands_in(
    name: str, command: TyperCommand | TyperGroup
) -> Iterator[tuple[str, TyperCommand | TyperGroup]]:
    """Yields the command with its full name, and then its subcommands."""
    yield name, command
    if isinstance(command, LazyGroup):
        for verb, each in command.commands.items():
            assert isinstance(each, TyperCommand | TyperGroup)
            yield from commands_in(f"{name} {verb}", each)


def link(name: str, label: str) -> str:
    return f"[`{label}`](#gitquorum-{name.replace(' ', '-')})"


def synopsis(name: str, command: TyperCommand) -> str:
    options = options_of(command.params)
    words = ["gitquorum", name, *(each.name for each in arguments_of(command.params))]
    if not all(map(is_common, options)):
        words.append("[OPTIONS]")
    words += (f"[{each.name.rpartition(', ')[2]}]" for each in options if is_common(each))
    return f"```\n{' '.join(words)}\n```"


def entry(name: str, command: TyperCommand | TyperGroup) -> str:
    level = "####" if " " in name else "###"
    heading = f"{level} gitquorum {name}"
    text = markdown(command.help or "")
    if isinstance(command, TyperGroup):
        assert isinstance(command, LazyGroup)
        links = ", ".join(link(f"{name} {verb}", verb) for verb in command.commands)
        return f"{heading}\n{text}\n\nCommands: {links}."

    parts = [f"{heading}\n{synopsis(name, command)}\n{text}"]
    own_options = [each for each in options_of(command.params) if not is_common(each)]
    rows = arguments_of(command.params) + own_options
    if rows:
        parts.append(table("Argument or option", rows))
    return "\n\n".join(parts)


def contents() -> str:
    lines = ["| Task | Commands |", "|---|---|"]
    for title, section in SECTIONS.items():
        lines.append(f"| {title} | {', '.join(link(name, name) for name in section)} |")
    return "\n".join(lines)


def main() -> int:
    root = get_command(app)
    assert isinstance(root, LazyGroup)
    entries = []
    common = set[Row]()
    for title, section in SECTIONS.items():
        entries.append(f"## {title}")
        for first_word in section:
            first = root.commands[first_word]
            assert isinstance(first, TyperCommand | TyperGroup)
            for name, command in commands_in(first_word, first):
                entries.append(entry(name, command))
                common.update(filter(is_common, options_of(command.params)))
    parts = {
        "contents": contents(),
        "global options": table("Option", options_of(root.params)),
        "common options": table("Option", sorted(common)),
        "commands": "\n\n".join(entries),
    }
    return write_or_check(PAGE, filled(PAGE, {name: f"{part}\n" for name, part in parts.items()}))


if __name__ == "__main__":
    raise SystemExit(main())
