"""Reads a ``CODEOWNERS`` file in GitHub's syntax.

GitHub skips a line that it cannot use, and accepts some that can never match what their writer has
meant. Here such a line is kept with its problem, and with a pattern that covers every likely
meaning. The paths that this pattern matches need an admin (``approvals.py``).
"""

import re
import unicodedata
from typing import NamedTuple

PLACES = (".github/CODEOWNERS", "CODEOWNERS", "docs/CODEOWNERS")
"""The first of these that exists is the file."""
BYTES_MAX = 3 * 1024**2
NAMES_MAX = 60_000
CHARACTERS_MAX = 600_000
"""How many names of folders and files, and how many characters, the patterns may have in all."""
PATTERN_LENGTH_MAX = 1024
OWNERS_MAX = 100
"""How many owners one line may have."""
EVERYTHING = "**"
SOURCE_LENGTH_MAX = 200

_LINE_END = re.compile(r"\r\n|\r|\n")
_UNSEEN = re.compile("[\x1a\u200b\u200e\u200f\u2060\ufeff]")
_WORD = re.compile(r"(?:\\.?|[^\s\\])++")
_OWNER = re.compile(
    r"@[\w.-]{1,100}(?:/[\w.-]{1,100})?|[\w.+'-]{1,64}@[\w-]{1,63}(?:\.[\w-]{1,63}){1,8}", re.ASCII
)
_SECTION = re.compile(r"\^?\[[^\]]++\](?:\[\d++\])?(?:\s|$)")
_ESCAPE = re.compile(r"\\.")
_STRAY_BACKSLASH = re.compile(r"\\(?=[^\W_]|/|$)")
_STRAY_BYTE = re.compile("[\x00-\x1f\ud800-\udfff]")
_ROUTE = re.compile(r"(?:^|(?<=/))\[{1,2}(?:\.\.\.)?(?!\w-\w)[\w-]{2,}+\]{1,2}(?=$|[/.])")
"""Web frameworks have names such as ``[id].tsx``, which are no ranges."""
_CHOICE = re.compile(r"\[[^\[\]]*+\]|\{[^{},]*+,[^{}]*+\}")


class Line(NamedTuple):
    number: int
    pattern: str
    owners: tuple[str, ...] = ()
    """In lower case, with their ``@``."""
    problem: str = ""
    """Why the line cannot be used, and what to do."""
    is_final: bool = False
    """Whether the problem also puts the later lines in doubt."""
    source: str = ""
    """The beginning of a line that has a problem."""


def parse(text: str) -> list[Line]:
    if "\0" in text:
        return unusable("it is not text: save it as UTF-8")
    if text.startswith("version https://git-lfs.github.com/"):
        return unusable("it is stored by Git LFS: commit it as an ordinary file")
    text = unicodedata.normalize("NFC", _UNSEEN.sub("", text))

    lines = []
    names = 0
    characters = 0
    for number, content in enumerate(map(str.strip, _LINE_END.split(text)), start=1):
        if not content or content.startswith("#"):
            continue
        line = _line(number, content)
        lines.append(line._replace(source=content[:SOURCE_LENGTH_MAX]) if line.problem else line)
        names += line.pattern.count("/") + 1
        characters += len(line.pattern)
        if names > NAMES_MAX or characters > CHARACTERS_MAX:
            return unusable(
                f"its patterns can have {NAMES_MAX:,} names and {CHARACTERS_MAX:,} characters in "
                "all: combine some"
            )
    return lines


def unusable(problem: str) -> list[Line]:
    """Returns what stands for a file that cannot be read."""
    return [Line(0, EVERYTHING, problem=problem, is_final=True)]


def _line(number: int, content: str) -> Line:
    if _SECTION.match(content):
        problem = "sections are not supported: remove the heading, and give each pattern its owners"
        return Line(number, EVERYTHING, problem=problem, is_final=True)

    pattern, *words = _WORD.findall(content)
    comment = next((at for at, word in enumerate(words) if word.startswith("#")), None)
    words = words[:comment]
    if len(pattern) > PATTERN_LENGTH_MAX:
        problem = f"a pattern can have {PATTERN_LENGTH_MAX:,} characters"
        return Line(number, EVERYTHING, problem=problem)
    problem = _pattern_problem(pattern, words) or _owners_problem(words)
    if problem:
        return Line(number, _widened(pattern, words), problem=problem)
    return Line(number, pattern, tuple(dict.fromkeys(map(str.lower, words))))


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
    if _OWNER.fullmatch(plain) and plain.startswith("@") and not (words and "/" in plain):
        return "the line begins with an owner: put a pattern before it, or write \\@"
    if not words and "@" in plain.rpartition("/")[2]:
        return "the pattern runs into its owner: put a space between them, or write \\@"
    return ""


def _owners_problem(words: list[str]) -> str:
    if len(words) > OWNERS_MAX:
        return f"a line can have {OWNERS_MAX} owners: name a group"
    for word in words:
        if not _OWNER.fullmatch(word):
            return (
                f"{word[:60]!r} is not an owner: write @name or an address, separate owners with "
                "spaces, and write \\ before a space in a pattern"
            )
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
    is_cut = bool(rest) or bool(words and not _OWNER.fullmatch(words[0]))
    if is_cut:
        text += "**" if text.endswith(("/", "/*")) else "*"

    names = [re.sub(r"\*{3,}", "**", each) for each in text.split("/") if each not in ("", ".")]
    if not names or ".." in names:
        return EVERYTHING
    is_anchored = "/" in text.rstrip("/")
    return ("/" if is_anchored else "") + "/".join(names)
