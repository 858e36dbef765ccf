"""Lists what an edit changes, by comparing the records that it reads and writes.
Previews and results both come from here."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from node.records.access import parts
from node.records.access.credentials import links
from node.records.access.former_names import ROLE_FIELDS
from node.records.access.hooks.hooks import Hook
from node.records.access.records import Record, for_logs, parts_of
from node.records.access.state import AccessState

_OF_ENTRIES = frozenset({*ROLE_FIELDS, "protect", "tokens", "keys", "jobs", "links", "autolinks"})


@dataclass(frozen=True, slots=True)
class SettingChange:
    """A change of one setting, or of one of its entries.
    The values are JSON without secrets, and ``None`` means absent."""

    record: str
    setting: str
    """The record's field. It is empty if a whole hook is added or removed."""
    name: str
    """The member, grantee, pattern, prefix, credential or issuer.
    It is empty for a setting that has no entries."""
    before: Any
    after: Any
    trashed: str = ""
    """The ID of the repository, if it is in the trash."""


def changes_of(access: AccessState, changed: Mapping[str, Record | None]) -> list[SettingChange]:
    return [
        each
        for name, after in changed.items()
        for each in between(name, access.record(name), after)
    ]


def between(
    name: str, before: Record | None, after: Record | None, trashed: str = ""
) -> Iterator[SettingChange]:
    """Reads only the changed entries of a part.
    A part that is dropped as a whole is one change, from its number of entries."""
    for field, part in parts_of(before).items():
        if field not in parts_of(after):
            yield SettingChange(name, field, "", part.count, None, trashed)
    old, new = map(_settings, parts.excerpts(before, after))
    if isinstance(before or after, Hook) and not (before and after):
        yield SettingChange(name, "", "", old or None, new or None)
        return
    for setting in sorted(old.keys() | new.keys()):
        was, now = (
            each.get(setting, {}) if setting in _OF_ENTRIES else {"": each.get(setting)}
            for each in (old, new)
        )
        for entry in sorted(was.keys() | now.keys()):
            if was.get(entry) != now.get(entry):
                yield SettingChange(
                    name, setting, entry, _public(was.get(entry)), _public(now.get(entry)), trashed
                )


def _settings(record: Record | None) -> dict[str, Any]:
    """Logins are listed by issuer, because their labels change when another login is removed."""
    shown = for_logs(record, hashes=True) if record else {}
    if linked := shown.get("links"):
        shown["links"] = {
            issuer: sorted(links.at(linked, issuer).values())
            for issuer in map(links.issuer_of, linked)
        }
    return shown


def _public(value: Any) -> Any:
    if isinstance(value, dict):
        return {field: _public(each) for field, each in value.items() if field != "sha256"}
    return list(value) if isinstance(value, tuple) else value
