"""Reads a ``CODEOWNERS`` file. Its folder or its content tells which host's syntax it has."""

import re
import unicodedata
from collections.abc import Iterator
from itertools import islice
from typing import Literal

from node.records.pulls.owners import gitea, github, gitlab
from node.records.pulls.owners.lines import Contents, Line, unusable

type Host = Literal["github", "gitlab", "gitea"]

PLACES = (
    ".github/CODEOWNERS",
    "CODEOWNERS",
    "docs/CODEOWNERS",
    ".gitea/CODEOWNERS",
    ".gitlab/CODEOWNERS",
)
"""The first of these that exists is the file."""
PATHS = (*PLACES, ".forgejo/CODEOWNERS")
"""Where any host looks for the file."""
BYTES_MAX = 3 * 1024**2
LINES_MAX = 100_000
"""Empty lines and comments do not count."""
SOURCE_LENGTH_MAX = 200

_OWN_PLACES: dict[str, Host] = {".gitea/CODEOWNERS": "gitea", ".gitlab/CODEOWNERS": "gitlab"}
_UNSEEN = re.compile("[\x1a\u200b\u200e\u200f\u2060\ufeff]")


def parse(text: str, path: str = "CODEOWNERS") -> list[Line]:
    if "\0" in text:
        return unusable("it is not text: save it as UTF-8")
    if text.startswith("version https://git-lfs.github.com/"):
        return unusable("it is stored by Git LFS: commit it as an ordinary file")
    contents = contents_of(text)
    if len(contents) > LINES_MAX:
        return unusable(f"it has more than {LINES_MAX:,} patterns: combine some")

    match syntax_of(path, contents):
        case "github":
            lines = [github.line(*each) for each in contents.items()]
        case "gitlab":
            lines = gitlab.lines(contents)
        case "gitea":
            lines = gitea.lines(contents)
            if path not in _OWN_PLACES:
                lines += _as_globs(contents, lines)
    return [
        each._replace(source=contents.get(each.number, "")[:SOURCE_LENGTH_MAX])
        if each.problem
        else each
        for each in lines
    ]


def contents_of(text: str) -> Contents:
    """Stops after the first line beyond ``LINES_MAX``."""
    text = unicodedata.normalize("NFC", _UNSEEN.sub("", text))
    texts = map(str.strip, text.replace("\r\n", "\n").replace("\r", "\n").split("\n"))
    numbered = ((number, each) for number, each in enumerate(texts, 1) if each and each[0] != "#")
    return dict(islice(numbered, LINES_MAX + 1))


def syntax_of(path: str, contents: Contents) -> Host:
    if path in _OWN_PLACES:
        return _OWN_PLACES[path]
    if gitlab.is_written_for(contents):
        return "gitlab"
    return "gitea" if gitea.is_written_for(contents) else "github"


def _as_globs(contents: Contents, lines: list[Line]) -> Iterator[Line]:
    """The syntax is only a guess, so each line also protects what it would on GitHub."""
    for number in (each.number for each in list(lines) if not each.problem):
        line = github.line(number, contents[number])
        if not line.problem:
            yield line
