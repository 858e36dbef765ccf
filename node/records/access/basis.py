"""Lets a client make an edit depend on what it has read.

A merge patch that sets a role or a flag, or that removes something, means the same whatever the
record holds. Other patches do not. A patch of a credential or a rule is merged into the present
entry, and a login's label can pass to another. The *basis* of a patch is a digest of those entries.
The client computes it from what it has read, and the node from the record that it is about to
change. Other settings do not count, so a busy record does not keep an edit from being made.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from hashlib import sha256
from typing import Any

from node.records.access import parts
from node.records.access.credentials import links
from node.records.access.edit import merged
from node.records.access.hooks.hooks import PREFIX
from node.records.access.records import RecordRefused, as_json
from node.records.access.state import AccessState

Json = Mapping[str, Any]

_MERGED = ("jobs", "keys", "protect", "tokens")
_SECRETS = ("secret", "sha256")
"""Only cluster admins can read these fields."""


class BasisChanged(RecordRefused):
    def __init__(self) -> None:
        super().__init__(
            "another request has changed these settings since they were read, "
            "so nothing was written"
        )


def basis_of(patch: Json, read: Callable[[str], Json | None]) -> str:
    """``read`` returns a record as ``GET /access`` shows it."""
    found = [
        list(_depended_on(name, wish, read(name) or {}))
        for name, wish in patch.items()
        if isinstance(wish, dict)
    ]
    return sha256(json.dumps(found, sort_keys=True).encode()).hexdigest()[:32]


def present_basis(access: AccessState, patch: Json) -> str:
    def read(name: str) -> Json | None:
        record = access.record(name)
        tokens = patch[name].get("tokens")
        if record is None:
            return None
        return as_json(
            parts.excerpt(record, {"tokens": tokens if isinstance(tokens, dict) else ()}),
            hashes=False,
        )

    return basis_of(patch, read)


def require_basis(access: AccessState, patch: Json, basis: str) -> None:
    """Raises ``BasisChanged``, unless ``basis`` is empty or still holds. The edit itself refuses an
    owner's former name, with a better reason."""
    if (
        basis
        and basis != present_basis(access, patch)
        and all(access.present_owner(name) == name for name in patch)
    ):
        raise BasisChanged


def with_bases(
    steps: Iterable[dict[str, Any]], records: Mapping[str, Json]
) -> Iterator[tuple[dict[str, Any], str]]:
    """Yields consecutive patches with their bases.
    Only the logins of an account may depend on an earlier step."""
    known = dict(records)
    for step in steps:
        yield step, basis_of(step, known.get)
        for name in (name for name, wish in step.items() if wish and "links" in wish):
            linked: Any = merged(known.get(name, {}).get("links"), step[name]["links"])
            known[name] = {**known.get(name, {}), "links": links.in_force(linked or {})}


def _depended_on(name: str, wish: Json, record: Json) -> Iterator[object]:
    if name.startswith(PREFIX):
        yield _public(record)
    if "/" not in name and "imported" in wish:
        # An import must not take an account that was added since it has read the records.
        yield record.get("kind"), record.get("imported", {})
    if isinstance(wish.get("links"), dict):
        yield record.get("links", {})
    for field in _MERGED:
        entries = wish.get(field)
        if isinstance(entries, dict):
            held = record.get(field, {})
            yield from (
                _public(held.get(label))
                for label, entry in sorted(entries.items())
                if entry is not None
            )


def _public(entry: Json | None) -> Json | None:
    return entry and {field: value for field, value in entry.items() if field not in _SECRETS}
