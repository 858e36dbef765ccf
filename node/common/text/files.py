"""Reads the text files that people edit and copy: configuration, keys, certificates, tokens and
exports.

Editors and shells add byte order marks, write UTF-16 and change line endings. None of that changes
what a file means. Legacy code pages are not guessed, because a wrong guess would silently change a
path or a password.
"""

import json
import re
import tomllib
from pathlib import Path
from typing import Any, BinaryIO

BYTES_MAX = 1024**2
DEPTH_MAX = 32
"""How deeply JSON may be nested."""


class InvalidFile(ValueError):
    """The content of a file cannot be used. The message names the file and the cause."""


def read_text(path: Path, bytes_max: int = BYTES_MAX, *, errors: str = "strict") -> str:
    """Raises ``InvalidFile`` and ``OSError``, as do the other readers.
    See ``decode`` for ``errors``."""
    with path.open("rb") as file:
        return decode(read_limited(file, path, bytes_max), path, errors=errors)


def read_toml(path: Path) -> dict[str, Any]:
    text = read_text(path)
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise InvalidFile(f"{path} is nested too deeply") from None
    except ValueError as error:
        raise InvalidFile(f"{path} is not TOML: {error}") from error


def read_json(path: Path, bytes_max: int = BYTES_MAX) -> Any:
    text = read_text(path, bytes_max)
    too_deep = InvalidFile(f"{path} is nested too deeply: the limit is {DEPTH_MAX} levels")
    try:
        document = json.loads(text, object_pairs_hook=_without_duplicates)
    except RecursionError:
        raise too_deep from None
    except ValueError as error:
        raise InvalidFile(f"{path} is not valid JSON: {error}") from error
    level = [document] if isinstance(document, dict | list) else []
    for _ in range(DEPTH_MAX):
        children = (
            child for each in level for child in (each.values() if isinstance(each, dict) else each)
        )
        level = [child for child in children if isinstance(child, dict | list)]
    if level:
        raise too_deep
    return document


def read_limited(file: BinaryIO, name: Path | str, bytes_max: int = BYTES_MAX) -> bytes:
    content = file.read(bytes_max + 1)
    if len(content) > bytes_max:
        raise InvalidFile(f"{name} is too large: the limit is {bytes_max / 1024**2:g} MiB")
    return content


def read_first_line(file: BinaryIO, name: str, bytes_max: int) -> str:
    """Returns the line without its ending.
    After an LF in UTF-8, it does not wait for the end of the input."""
    content = file.readline(bytes_max)
    if b"\0" in content:  # In UTF-16, the byte of an LF is only half of a character.
        content += read_limited(file, name)
    return decode(content, name).partition("\n")[0]


def decode(content: bytes, name: Path | str, *, errors: str = "strict") -> str:
    """Decodes UTF-8, UTF-16 or UTF-32, drops byte order marks, and converts line endings to LF.

    Use ``errors="replace"`` for keys and certificates, because only their comments can contain
    non-ASCII characters.
    """
    encoding = json.detect_encoding(content).removesuffix("-sig")
    try:
        text = content.decode(encoding, errors)
    except UnicodeDecodeError as error:
        line = content[: error.start].decode(encoding, "replace").count("\n") + 1
        raise InvalidFile(
            f"{name}, line {line}: not valid {encoding.upper()}; save the file as UTF-8"
        ) from None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    # Concatenated files, such as certificate chains, have several BOMs.
    return re.sub("(?m)^\ufeff+", "", text)


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Rejects a key that appears twice with different values.
    ``json`` would silently keep the last value."""
    found: dict[str, Any] = {}
    for key, value in pairs:
        if found.setdefault(key, value) is not value and found[key] != value:
            raise ValueError(f"the key {key[:100]!r} appears twice with different values")
    return found
