"""Finds the fields of a source's answer that the import does not know.

A ``Fields`` class declares what the import translates or names, and lists what cannot weaken the
copy. Any other field that is set is named, because a later release of the source may require
something with it.
"""

from collections.abc import Iterator, Mapping
from typing import Any, ClassVar

import msgspec

from node.cli.client.errors import CommandError

Json = dict[str, Any]

NAMED_MAX = 20
NAME_LENGTH_MAX = 100

_BOOKKEEPING = frozenset({"id", "node_id", "url", "_links", "created_at", "updated_at"})


class Fields(msgspec.Struct, frozen=True):
    HARMLESS: ClassVar[set[str]] = set()
    """The fields that only describe, that only allow more, or whose requirement always holds
    here."""


def parsed[Shape: Fields](
    given: Mapping[str, Any], shape: type[Shape], within: str = ""
) -> tuple[Shape, list[str]]:
    """Also returns a sentence about the unknown fields, if there are any. ``within`` is a prefix
    for their names. Raises ``CommandError``."""
    try:
        found = msgspec.convert(given, shape)
    except msgspec.ValidationError as error:
        raise CommandError(f"a field has an unexpected value: {error}") from error
    unknown = sorted(set(_unknown(found, given, within)))
    names = [each[:NAME_LENGTH_MAX] for each in unknown[:NAMED_MAX]]
    if len(unknown) > NAMED_MAX:
        names.append("and more")
    return found, [f"it sets {', '.join(names)}, which the import cannot copy"] if names else []


def _unknown(found: object, given: Any, prefix: str) -> Iterator[str]:
    if isinstance(found, list):
        for pair in zip(found, given, strict=True):
            yield from _unknown(*pair, prefix)
    elif isinstance(found, Fields):
        for name, value in given.items():
            if name in found.__struct_fields__:
                yield from _unknown(getattr(found, name), value, f"{prefix}{name}.")
            elif name not in found.HARMLESS and _is_set(name, value):
                yield prefix + name


def _is_set(name: str, value: object) -> bool:
    """GitHub shows a switch as an object with ``enabled`` and a URL."""
    if name in _BOOKKEEPING or name.endswith("_url"):
        return False
    if isinstance(value, dict) and "enabled" in value:
        return bool(value["enabled"])
    return bool(value)
