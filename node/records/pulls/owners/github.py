"""Reads a line in GitHub's syntax: a glob as in ``.gitignore``, and its owners."""

import re

from node.records.pulls.owners import expressions
from node.records.pulls.owners.lines import (
    EVERYTHING,
    OWNER,
    PATTERN_LENGTH_MAX,
    TOO_LONG,
    Line,
    owners_in,
    owners_problem,
)

_WORD = re.compile(r"(?:\\.?|[^\s\\])++")
_ORDINARY = re.compile(r"/?+(?:(?:\.?\w|\*)(?:[\w*]|-(?!\.)|(?<!_)\.)*+(?:/|$))++")
"""Most patterns are of this kind, and need no further check."""
_ESCAPE = re.compile(r"\\.")
_STRAY_BACKSLASH = re.compile(r"\\(?=[^\W_]|/|$)")
_STRAY_BYTE = re.compile("[\x00-\x1f\ud800-\udfff]")
_ROUTE = re.compile(r"(?:^|(?<=/))\[{1,2}(?:\.\.\.)?(?!\w-\w)[\w-]{2,}+\]{1,2}(?=$|[/.])")
"""Web frameworks have names such as ``[id].tsx``, which are no ranges."""
_CHOICE = re.compile(r"\[[^\[\]]*+\]|\{[^{},]*+,[^{}]*+\}")
_EXPRESSION = (
    "the pattern looks like a regular expression: write a glob, with \\ before a character that "
    "is meant literally, or move the file to .gitea/"
)


def line(number: int, content: str) -> Line:
    pattern, *words = words_of(content)
    comment = next((at for at, word in enumerate(words) if word.startswith("#")), None)
    return line_of(number, pattern, words[:comment])


def words_of(content: str) -> list[str]:
    return _WORD.findall(content) if "\\" in content else content.split()


def line_of(number: int, pattern: str, words: list[str]) -> Line:
    if len(pattern) > PATTERN_LENGTH_MAX:
        return Line(number, EVERYTHING, problem=TOO_LONG)
    problem = ""
    if not _ORDINARY.fullmatch(pattern):
        if expressions.SURE_SIGN.search(pattern):
            return Line(number, expressions.as_glob(pattern.lstrip("/^")), problem=_EXPRESSION)
        problem = _pattern_problem(pattern, words)
    problem = problem or owners_problem(words)
    if problem:
        return Line(number, _widened(pattern, words), problem=problem)
    return Line(number, pattern, owners_in(words))


def _pattern_problem(pattern: str, words: list[str]) -> str:
    plain = _ESCAPE.sub("_", pattern)
    if _STRAY_BYTE.search(pattern):
        return "the pattern is not printable UTF-8: save the file as UTF-8"
    if pattern.startswith("!"):
        return "a pattern cannot be negated: remove the ! and the owners instead"
    if pattern.startswith(('"', "'")):
        return "a pattern cannot be quoted: write \\ before each space instead"
    if _STRAY_BACKSLASH.search(pattern.replace("\\\\", "")):
        return "the pattern has a stray \\: separate folders with /"
    if _CHOICE.search(_ROUTE.sub("_", plain)):
        return "a pattern cannot have a range or a choice: write a line for each, or \\ before it"
    if {"", ".", ".."} & set(plain.removeprefix("/").removesuffix("/").split("/")):
        return "no path has an empty name, . or ..: write /folder/, or * for all files"
    if OWNER.fullmatch(plain) and plain.startswith("@") and not (words and "/" in plain):
        return "the line begins with an owner: put a pattern before it, or write \\@"
    if not words and "@" in plain.rpartition("/")[2]:
        return "the pattern runs into its owner: put a space between them, or write \\@"
    return ""


def _widened(pattern: str, words: list[str]) -> str:
    """Returns a pattern that matches whatever the unusable line may have meant."""
    if pattern.startswith("@"):
        return EVERYTHING
    text = pattern.lstrip("!").strip("\"'")
    text = re.sub(r"\\(?! )", "/", text) if _STRAY_BACKSLASH.search(text) else text
    text = _CHOICE.sub(lambda found: "\0" if "/" in found[0] else "*", text)
    text, *rest = _STRAY_BYTE.split(text if words else re.sub(",?@", "\0", text))
    # The next word may be the rest of a path with a space.
    is_cut = bool(rest) or bool(words and not OWNER.fullmatch(words[0]))
    if is_cut:
        text += "**" if text.endswith(("/", "/*")) else "*"

    names = [re.sub(r"\*{3,}", "**", each) for each in text.split("/") if each not in ("", ".")]
    if not names or ".." in names:
        return EVERYTHING
    is_anchored = "/" in text.rstrip("/")
    return ("/" if is_anchored else "") + "/".join(names)
