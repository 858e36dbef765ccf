"""Reads a file in Gitea's syntax.

A pattern is a regular expression for the whole path, and ``!`` negates it. Each line that matches
needs one of its owners, whose ``@`` may be missing. One level of backslashes is removed first, so
``\\\\.`` means a dot.
"""

import re

from node.records.pulls.owners import expressions, github
from node.records.pulls.owners.expressions import COUNT_MAX, SIZE_MAX, Expression
from node.records.pulls.owners.lines import (
    EVERYTHING,
    PATTERN_LENGTH_MAX,
    TOO_LONG,
    Contents,
    Line,
    owners_in,
    owners_problem,
)

_CODE = re.compile(r"(?:\\.?|[^#\\])*+")
_ESCAPE = re.compile(r"\\(.?)")
_FILE = re.compile(r"[\w./-]++")
_GLOB = re.compile(r"\*|[^\s*]*+(?<=/)\*|\S*\*\*|\S*/(?!\S)")
"""Matches the patterns that make no sense as regular expressions."""
_LIKELY_SIGN = re.compile(r"!?\.\*")
_INVALID = (
    "the regular expression is invalid, or has a look-around or a back-reference: correct it, or "
    "write several lines"
)
_TOO_MANY = (
    f"a file can have {COUNT_MAX:,} regular expressions, and fewer if they are long or have counts "
    "such as {9}: simplify them"
)


def is_written_for(contents: Contents) -> bool:
    """Whether the file has a regular expression, and no line that only GitHub's syntax explains."""
    if any(each[0] == "/" or len(each.split(None, 1)) < 2 for each in contents.values()):
        return False
    patterns = [github.words_of(each)[0][:PATTERN_LENGTH_MAX] for each in contents.values()]
    if any(map(_GLOB.match, patterns)):
        return False
    return any(_LIKELY_SIGN.match(each) or expressions.SURE_SIGN.search(each) for each in patterns)


def lines(contents: Contents) -> list[Line]:
    found = []
    count = 0
    size = 0
    for number, content in contents.items():
        line = _line(number, content)
        if line.is_expression:
            expression = Expression(line.pattern)
            count += 1
            size += expression.size
            if count > COUNT_MAX or size > SIZE_MAX:
                size -= expression.size
                line = Line(number, expressions.as_glob(line.pattern), problem=_TOO_MANY)
            elif not expression.is_valid():
                line = Line(number, expressions.as_glob(line.pattern), problem=_INVALID)
        # Lines with the same owners cannot override each other, so they share a section.
        found.append(line._replace(section=" ".join(line.owners) or "unusable"))
    return found


def _line(number: int, content: str) -> Line:
    code = _CODE.match(content)
    assert code is not None
    written, *words = github.words_of(code[0])
    owners = [word if "@" in word else f"@{word}" for word in words]
    if len(written) > PATTERN_LENGTH_MAX:
        return Line(number, EVERYTHING, problem=TOO_LONG)

    negation = "!" if written.startswith("!") else ""
    pattern = _ESCAPE.sub(r"\1", written).removeprefix(negation).removeprefix("/")
    problem = owners_problem(owners) if owners else "the line has no owner: add one, or delete it"
    if problem:
        return Line(number, expressions.as_glob(negation + pattern), problem=problem)
    if _GLOB.match(written.removeprefix(negation)) and not expressions.SURE_SIGN.search(written):
        return github.line_of(number, written, owners)
    if _FILE.fullmatch(negation + pattern):
        return github.line_of(number, f"/{pattern}", owners)
    return Line(number, negation + pattern, owners_in(owners), is_expression=True)
