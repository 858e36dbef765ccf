"""Writes ``reference/commands.md`` from the commands' help texts; a test runs it with ``--check``.

It reads the declarations and not the printed help, so the terminal's width does not matter.
What many commands have in common is explained only once, at the top of the page.
"""

import re
from collections.abc import Iterator, Mapping
from typing import get_args

from typer.core import TyperCommand, TyperGroup
from typer.main import get_command

from node.__main__ import app
from node.cli.command.commands import SECTIONS
from node.cli.command.help import Row, arguments_of, options_of
from node.cli.command.lazy import LazyGroup
from node.cli.command.options import At, ById, Json, NodeName, RepoName, Yes
from tools.generate.pages import DOCS, filled, with_urls_as_code, write_or_check

PAGE = DOCS / "reference/commands.md"
COMMON = tuple(get_args(each)[1].help for each in (At, ById, Json, Yes))
"""The help texts of the options that only the synopsis names."""
OBVIOUS = tuple(get_args(each)[1].help for each in (RepoName, NodeName))
"""The help texts of the arguments that the page's introduction explains."""
SUBJECT = re.compile(r"Name of the \w+\.")
"""Matches the help of a first argument that only names what the command is about."""
SETS = {
    "Options for buckets and encryption": "backup list",
    "Options for a departure": "user disable",
    "Options for what a credential has made": "user unlink",
    "Options for a rotation": "ca rotate",
}
"""Options that several commands take together: their heading, and a command that has no others."""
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


def own_options(command: TyperCommand | TyperGroup) -> list[Row]:
    return [each for each in options_of(command.params) if not is_common(each)]


def explained_arguments(command: TyperCommand) -> list[Row]:
    rows = arguments_of(command.params)
    if rows and SUBJECT.fullmatch(rows[0].text):
        del rows[0]
    return [each for each in rows if each.text not in OBVIOUS]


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
    words = ["gitquorum", name, *(each.name for each in arguments_of(command.params))]
    if own_options(command):
        words.append("[OPTIONS]")
    for option in filter(is_common, options_of(command.params)):
        if option.name != "--json":
            words.append(f"[{option.name.rpartition(', ')[2]}]")
    return f"```\n{' '.join(words)}\n```"


def entry(name: str, command: TyperCommand | TyperGroup, sets: Mapping[str, list[Row]]) -> str:
    level = "####" if " " in name else "###"
    heading = f"{level} gitquorum {name}"
    text = markdown(command.help or "")
    if isinstance(command, TyperGroup):
        assert isinstance(command, LazyGroup)
        links = ", ".join(link(f"{name} {verb}", verb) for verb in command.commands)
        return f"{heading}\n{text}\n\nCommands: {links}."

    parts = [f"{heading}\n{synopsis(name, command)}\n{text}"]
    arguments = explained_arguments(command)
    options = own_options(command)
    for title, rows in sets.items():
        if set(rows) <= set(options):
            options = [each for each in options if each not in rows]
            parts.append(f"It takes the [{title.lower()}](#{title.lower().replace(' ', '-')}).")

    if arguments and options:
        parts.append(table("Argument or option", arguments + options))
    elif arguments:
        parts.append(table("Argument", arguments))
    elif options:
        parts.append(table("Option", options))
    return "\n\n".join(parts)


def lacks_json(command: TyperCommand | TyperGroup) -> bool:
    names = (each.name for each in options_of(command.params))
    return isinstance(command, TyperCommand) and "--json" not in names


def contents() -> str:
    lines = ["| Task | Commands |", "|---|---|"]
    for title, section in SECTIONS.items():
        lines.append(f"| {title} | {', '.join(link(name, name) for name in section)} |")
    return "\n".join(lines)


def main() -> int:
    root = get_command(app)
    assert isinstance(root, LazyGroup)
    commands: dict[str, TyperCommand | TyperGroup] = {}
    for first_word, first in root.commands.items():
        assert isinstance(first, TyperCommand | TyperGroup)
        commands.update(commands_in(first_word, first))
    sets = {title: own_options(commands[name]) for title, name in SETS.items()}

    entries = []
    for title, section in SECTIONS.items():
        entries.append(f"## {title}")
        for first_word in section:
            for name, command in commands_in(first_word, commands[first_word]):
                entries.append(entry(name, command, sets))

    options = {option for each in commands.values() for option in options_of(each.params)}
    without_json = (link(name, name) for name, each in commands.items() if lacks_json(each))
    shared = [
        table("Option", sorted(filter(is_common, options))),
        f"Only these commands lack `--json`: {', '.join(without_json)}.",
        *(f"### {title}\n{table('Option', rows)}" for title, rows in sets.items()),
    ]
    parts = {
        "contents": contents(),
        "global options": table("Option", options_of(root.params)),
        "common options": "\n\n".join(shared),
        "commands": "\n\n".join(entries),
    }
    return write_or_check(PAGE, filled(PAGE, {name: f"{part}\n" for name, part in parts.items()}))


if __name__ == "__main__":
    raise SystemExit(main())
