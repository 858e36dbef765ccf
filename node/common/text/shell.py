"""Quotes the words of a printed command, so that it can be pasted into a shell on this machine."""

import re
import shlex
import sys
from collections.abc import Iterable


def quoted(word: object) -> str:
    """Returns a path or any other value as one word."""
    if sys.platform == "win32":
        return _for_windows(str(word))
    return shlex.quote(str(word))


def command_line(words: Iterable[object]) -> str:
    return " ".join(map(quoted, words))


def _for_windows(word: str) -> str:
    """cmd, PowerShell and Git Bash all take double quotes. A word that the last two would still
    expand there gets PowerShell's single quotes."""
    if re.fullmatch(r"[\w+=:./-]+", word):
        return word
    if re.search(r'[$`"\u201c-\u201e]', word):
        return "'" + re.sub("['\u2018-\u201b]", r"\g<0>\g<0>", word) + "'"
    # A backslash would escape the closing quote.
    return '"' + re.sub(r"\\+$", r"\g<0>\g<0>", word) + '"'
