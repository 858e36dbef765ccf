"""Makes a ``node.toml``, or changes one and keeps its other lines and its comments."""

import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

lazy import tomlkit  # only the commands that write a file need it

from node.cli.client.errors import CommandError
from node.common.text.files import read_text, read_toml
from node.storage.files import write_private_text

NEW_CLUSTER = {"replicas": 3, "trash_days": 7}
"""The settings that every new cluster starts with."""

_REFERENCE = "Every setting is described in: gitquorum manual reference/settings"
_COMMENTS = {
    "replicas": "initial value; change it with gitquorum node replicas",
    "trash_days": "initial value; change it with gitquorum repo trash --days",
}


def settings_toml(
    settings: Mapping[str, Any],
    made_by: str,
    comments: Mapping[str, str] | None = None,
    remark: str = "",
) -> str:
    """Returns the text of a ``node.toml``.
    ``comments`` explain single settings, and ``remark`` is a comment at the top."""
    document = tomlkit.document()
    document.add(tomlkit.comment(f"Made by {made_by}. {_REFERENCE}"))
    if remark:
        document.add(tomlkit.comment(remark))
    document.update(settings)
    for name, comment in {**_COMMENTS, **(comments or {})}.items():
        if name in settings:
            document[name] = tomlkit.item(settings[name]).comment(comment)
    return document.as_string()


def set_values(file: Path, values: Mapping[str, Any]) -> None:
    """Sets top-level settings."""
    with _edited(file) as settings:
        settings.update(values)


def set_transport(file: Path, amqp_url: str | None) -> None:
    """Points a node at a broker, or at the direct transport if ``amqp_url`` is ``None``."""
    with _edited(file) as settings:
        if amqp_url is None:
            settings["transport"] = "direct"
            settings.pop("amqp_url", None)
        else:
            settings["transport"] = "amqp"
            settings["amqp_url"] = amqp_url


def set_members(file: Path, members: Sequence[Mapping[str, Any]]) -> None:
    """Replaces or adds these entries in the ``members`` setting."""
    with _edited(file) as settings:
        listed = settings["members"]
        names = [each["id"] for each in listed]
        for member in members:
            if member["id"] in names:
                listed[names.index(member["id"])] = member
            else:
                listed.append(member)


@contextmanager
def _edited(file: Path) -> Iterator[dict[str, Any]]:
    """Yields the file's settings, and saves them if they have changed.
    Raises ``InvalidFile`` and ``CommandError``."""
    read_toml(file)  # checks the syntax; an error names the file
    before = read_text(file).removesuffix("\n") + "\n"  # tomlkit may move the last line
    document = tomlkit.parse(before)
    yield document
    after = document.as_string()
    with suppress(tomllib.TOMLDecodeError):
        if tomllib.loads(after) == document.unwrap():
            if after != before:
                write_private_text(file, after)
            return
    raise CommandError(f"{file} could not be changed; put its [[members]] last, and try again")
