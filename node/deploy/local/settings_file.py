"""Changes an existing ``node.toml``, and leaves its other lines and its comments as they are."""

import re
import tomllib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from node.client.errors import CommandError
from node.common.text.files import read_text, read_toml
from node.deploy.local.init import settings_toml
from node.storage.files import write_private_text

_TABLE = re.compile(r"^(?=\[)", re.MULTILINE)


def set_values(file: Path, values: Mapping[str, Any]) -> None:
    """Sets top-level settings. Raises ``CommandError``."""
    head, *tables = _TABLE.split(read_text(file))
    for name in values:
        head = _without(head, name)
    text = "".join((head.rstrip("\n"), "\n", _rendered(values), "\n", *tables))
    _write(file, text, read_toml(file) | dict(values), f"set {', '.join(values)} yourself")


def set_members(file: Path, members: Sequence[Mapping[str, Any]]) -> None:
    """Replaces or adds these entries in the ``members`` setting. Raises ``CommandError``."""
    names = {each["id"] for each in members}
    before = read_toml(file)
    text = ""
    with suppress(tomllib.TOMLDecodeError):
        head, *tables = _TABLE.split(read_text(file))
        kept = (
            each
            for each in tables
            if tomllib.loads(each).get("members", [{}])[0].get("id") not in names
        )
        text = "".join((head, *kept)).rstrip("\n") + "\n" + _rendered({"members": members})
    wanted = before | {
        "members": [*(each for each in before["members"] if each["id"] not in names), *members]
    }
    _write(file, text, wanted, "write its members as [[members]] tables, and try again")


def _without(head: str, name: str) -> str:
    """Removes an assignment.
    It may span several lines, and ends with the first line that completes it."""
    if found := re.search(rf"^[ \t]*{name}[ \t]*=", head, re.MULTILINE):
        lines = head[found.start() :].splitlines(keepends=True)
        for count in range(1, len(lines) + 1):
            with suppress(tomllib.TOMLDecodeError):
                tomllib.loads("".join(lines[:count]))
                return "".join((head[: found.start()], *lines[count:]))
    return head


def _rendered(values: Mapping[str, Any]) -> str:
    return settings_toml(values, "").partition("\n")[2]


def _write(file: Path, text: str, wanted: Mapping[str, Any], advice: str) -> None:
    with suppress(tomllib.TOMLDecodeError):
        if tomllib.loads(text) == wanted:
            write_private_text(file, text)
            return
    raise CommandError(f"{file} could not be changed: {advice}")
