"""A line of ``CODEOWNERS``, whichever host's syntax it was written in.

Other hosts skip a line that they cannot use, and accept some that can never match what their writer
has meant. Here such a line is kept with its problem, and with a pattern that covers every likely
meaning. The paths that this pattern matches need an admin (``approvals.py``).
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

PATTERN_LENGTH_MAX = 1024
OWNERS_MAX = 100
"""How many owners one line may have."""
EVERYTHING = "**"
TOO_LONG = f"a pattern can have {PATTERN_LENGTH_MAX:,} characters"

OWNER = re.compile(
    r"@[\w.-]{1,100}(?:/[\w.-]{1,100})?|[\w.+'-]{1,64}@[\w-]{1,63}(?:\.[\w-]{1,63}){1,8}", re.ASCII
)

type Contents = dict[int, str]
"""The lines of a file that are neither empty nor comments, by their numbers."""


class Line(NamedTuple):
    number: int
    pattern: str
    """A glob in GitHub's syntax, unless ``is_expression``."""
    owners: tuple[str, ...] = ()
    """In lower case, with their ``@``."""
    problem: str = ""
    """Why the line cannot be used, and what to do."""
    is_final: bool = False
    """Whether no later line overrides it."""
    source: str = ""
    """The beginning of a line that has a problem."""
    section: str = ""
    """A path needs the last line that matches it in each section."""
    is_exact: bool = False
    """Whether the pattern matches what is in a folder only if it ends with ``/``."""
    is_optional: bool = False
    """Whether the owners are only asked for a review."""
    is_expression: bool = False
    """Whether the pattern is a regular expression. A leading ``!`` negates that."""


def unusable(problem: str) -> list[Line]:
    """Returns what stands for a file that cannot be read."""
    return [Line(0, EVERYTHING, problem=problem, is_final=True)]


def owners_in(words: Sequence[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(map(str.lower, words)))


def owners_problem(words: Sequence[str]) -> str:
    if len(words) > OWNERS_MAX:
        return f"a line can have {OWNERS_MAX} owners: name a group"
    for word in words:
        if not OWNER.fullmatch(word):
            return (
                f"{word[:60]!r} is not an owner: write @name or an address, separate owners with "
                "spaces, and write \\ before a space in a pattern"
            )
    return ""
