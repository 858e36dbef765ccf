"""Reads and extends ``.env`` by the rules of Docker Compose 2 and later.

Those rules differ from a shell's and from python-dotenv's. ``NAME: value`` is an assignment. In an
unquoted value, only a space followed by ``#`` begins a comment. ``$NAME`` and ``${NAME:-default}``
are replaced, except in single quotes. The last assignment wins, and the environment wins over the
file. A file that Compose refuses is refused here too.

A CR alone does not end a line for Compose, which silently takes what follows for part of a comment
or a value. Such a file is refused as well: reading it as it was meant would report settings that
the containers do not get.
"""

import codecs
import re
from collections import ChainMap
from collections.abc import Mapping
from pathlib import Path

from node.cli.client.errors import CommandError
from node.common.text.files import read_limited

_BLANK = r"[\t\v\f\r \x85\xa0]"
_SPACE = re.compile(r"\s*")
_TEXT_AFTER_CR = re.compile(r"\r[^\S\r\n]*\S")
_NAME = re.compile(
    rf"(?:export\s+)?(?P<name>[\w.\[\]\t-]*){_BLANK}*(?:(?P<assigns>[=:]){_BLANK}*|\n|\Z)"
)
_QUOTED = re.compile(r"""(["'])((?:\\.|(?!\1)[^\\])*)\1""", re.DOTALL)
_UNQUOTED = re.compile(r".*")
_ESCAPE = re.compile(r"\\(0[0-3][0-7]{2}|.)")
_ESCAPED = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    '"': '"',
    "\\": "\\",
    "$": "$$",
}
_DOLLAR = re.compile(r"\$(?:\$|(?P<name>[A-Za-z_]\w*)|\{)", re.ASCII)
_BRACED = re.compile(
    r"(?P<name>[A-Za-z_]\w*)(?:(?P<colon>:?)(?P<operator>[-+?])(?P<word>.*))?", re.ASCII
)


def read_env(path: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Returns what the file assigns; ``environ`` is only used inside values.
    Raises ``CommandError`` and ``OSError``."""
    content = _content(path)
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"\0" in content[:2]:
        raise CommandError(f"Docker Compose cannot read {path}: save the file as UTF-8")
    text = content.decode("utf-8-sig", "replace")
    at = 0
    assigned: dict[str, str] = {}
    known = ChainMap(dict(environ), assigned)
    while (at := _end_of(_SPACE, text, at)) < len(text):
        try:
            if text.startswith("#", at):
                at = _end_of_line(text, at)
                continue
            head = _NAME.match(text, at)
            if not head:
                raise ValueError("expected NAME=value")
            if head["assigns"]:
                _check_line_ending(text[at : head.end() + 1])
                assigned[head["name"].rstrip()], at = _value(text, head.end(), known)
            else:  # a name without a value only passes on the environment's
                at = head.end()
        except (ValueError, RecursionError) as error:
            line = text.count("\n", 0, at) + 1
            raise CommandError(f"Docker Compose cannot read {path}, line {line}: {error}") from None
    return assigned


def append_env(path: Path, settings: Mapping[str, str]) -> None:
    """Adds lines with the file's own line ending, and leaves every existing byte as it is."""
    content = _content(path)
    newline = b"\r\n" if b"\r\n" in content else b"\n"
    lines = [] if content.endswith(b"\n") or not content else [b""]
    lines += [assignment(name, value).encode() for name, value in settings.items()]
    with path.open("ab") as file:
        file.write(b"".join(line + newline for line in lines))


def assignment(name: str, value: str) -> str:
    if re.fullmatch(r"[\w./:@,-]*", value):
        return f"{name}={value}"
    escaped = re.sub(r'[\\"$]', r"\\\g<0>", value)
    return f'{name}="{escaped}"'


def _content(path: Path) -> bytes:
    if not path.exists():
        return b""
    with path.open("rb") as file:
        return read_limited(file, path)


def _end_of(pattern: re.Pattern[str], text: str, at: int) -> int:
    found = pattern.match(text, at)
    return found.end() if found else at


def _end_of_line(text: str, at: int) -> int:
    end = _end_of(_UNQUOTED, text, at)
    _check_line_ending(text[at:end])
    return end


def _check_line_ending(unquoted: str) -> None:
    if _TEXT_AFTER_CR.search(unquoted):
        raise ValueError("the line ends in CR alone; save the file with LF or CRLF line endings")


def _value(text: str, at: int, known: Mapping[str, str]) -> tuple[str, int]:
    """Returns the value that begins at ``at``, and the position after it."""
    if not text.startswith(("'", '"'), at):
        end = _end_of_line(text, at)
        return _interpolated(text[at:end].partition(" #")[0].rstrip(), known), end
    quoted = _QUOTED.match(text, at)
    if not quoted:
        raise ValueError("the closing quote is missing")
    if quoted[1] == "'":
        return quoted[2].replace("\\'", "'"), quoted.end()
    return _interpolated(_ESCAPE.sub(_unescaped, quoted[2]), known), quoted.end()


def _unescaped(escape: re.Match[str]) -> str:
    return chr(int(escape[1], 8)) if len(escape[1]) > 1 else _ESCAPED.get(escape[1], escape[0])


def _interpolated(text: str, known: Mapping[str, str]) -> str:
    parts = []
    at = 0
    while found := _DOLLAR.search(text, at):
        parts.append(text[at : found.start()])
        at = found.end()
        if found[0] == "${":
            end = _closing_brace(text, at)
            parts.append(_expression(text[at:end], known))
            at = end + 1
        else:
            parts.append(known.get(found["name"], "") if found["name"] else "$")
    return "".join(parts) + text[at:]


def _closing_brace(text: str, start: int) -> int:
    """Returns the position of the matching brace, or else of the last one in the line."""
    depth = 1
    last = None
    for brace in re.compile("[{}]").finditer(text, start, _end_of(_UNQUOTED, text, start)):
        depth, last = (depth + 1, last) if brace[0] == "{" else (depth - 1, brace.start())
        if not depth:
            break
    if last is None:
        raise ValueError("${ is not closed; write $$ for a dollar sign")
    return last


def _expression(text: str, known: Mapping[str, str]) -> str:
    """Evaluates the text between ``${`` and ``}``."""
    found = _BRACED.fullmatch(text)
    if not found:
        raise ValueError("expected ${NAME} or ${NAME:-default}; write $$ for a dollar sign")
    value = known.get(found["name"], "")
    is_set = bool(value) if found["colon"] else found["name"] in known
    if found["operator"] == "?" and not is_set:
        raise ValueError(f"the required variable {found['name']} has no value")
    if found["operator"] == ("+" if is_set else "-"):
        return _interpolated(found["word"], known)
    return value
