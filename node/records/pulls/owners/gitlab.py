"""Reads a file in GitLab's syntax.

It adds sections to GitHub's. Each is judged by itself, and may have default owners or be optional.
A line with ``!`` excludes paths from its section, wherever it stands. A pattern without a leading
``/`` matches at any depth.
"""

import re
from typing import NamedTuple

from node.records.pulls.owners import github
from node.records.pulls.owners.lines import OWNER, OWNERS_MAX, Contents, Line

_HEADING = re.compile(r"(\^?)\[([^\]]++)\](?:\[\s*+(\d{1,9})\s*+\])?(?=\s|$)")
_SEVERAL = (
    "a section cannot require several approvals: remove the number, and raise the rule's approvals"
)


class _Heading(NamedTuple):
    number: int = 0
    name: str = ""
    approvals: int = 1
    owners: tuple[str, ...] = ()


def is_written_for(contents: Contents) -> bool:
    return any(map(_HEADING.match, contents.values()))


def lines(contents: Contents) -> list[Line]:
    found = []
    heading = _Heading()
    required = {heading.name}
    for number, content in contents.items():
        if match := _HEADING.match(content):
            owners = _owners(content[match.end() :].split())[: OWNERS_MAX + 1]
            heading = _Heading(number, match[2].casefold(), int(match[3] or 1), tuple(owners))
            if not match[1]:
                required.add(heading.name)
            continue
        line = _line(number, content, heading)
        found.append(line)
        if heading.approvals > 1 and line.owners:
            found.append(
                Line(heading.number, line.pattern, problem=_SEVERAL, section=f"{heading.name}]")
            )
    return [
        each if each.section.removesuffix("]") in required else each._replace(is_optional=True)
        for each in found
    ]


def _line(number: int, content: str, heading: _Heading) -> Line:
    pattern, *words = github.words_of(content)
    is_exclusion = pattern.startswith("!")
    owners = [] if is_exclusion else _owners(words) or list(heading.owners)
    line = github.line_of(number, pattern.removeprefix("!"), owners)

    glob = line.pattern
    is_relative = not pattern.removeprefix("!").startswith("/")
    if is_relative and "/" in glob.removesuffix("/") and not glob.startswith("**/"):
        glob = f"**/{glob.removeprefix('/')}"
    # For GitLab, docs means only a file. That matters where a line takes the owners away.
    clears = not (line.owners or line.problem)
    return line._replace(
        pattern=glob, section=heading.name, is_final=is_exclusion and clears, is_exact=clears
    )


def _owners(words: list[str]) -> list[str]:
    """GitLab also takes the owners that a comment names."""
    comment = next((at for at, word in enumerate(words) if word.startswith("#")), len(words))
    return [*words[:comment], *filter(OWNER.fullmatch, words[comment:])]
