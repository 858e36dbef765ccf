"""Withdraws the access that a restored cluster has from an earlier restore, and that the present
backup does not give.

This only ever closes. Whatever the backup gives in addition is left to ``missing_rights.py``. An
account or a group that the backup lacks stays, because a removal cannot be undone, but it loses its
credentials, its members and its roles.
"""

from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from typing import Any, cast

from node.cli.backup.restore.narrowing import LaterRights, narrowed
from node.cli.client.patches import GIVING, difference
from node.cli.client.records import Patch, renames_in
from node.common.answers.access import WhoAmI
from node.common.answers.records import ShownRecord, ShownRule
from node.records.access.hooks.hooks import PREFIX
from node.records.access.protection.fields import SETTINGS
from node.records.access.protection.protect import ALWAYS

Setting = tuple[str, ...]
"""A field of a record, or a field and the key of one of its entries. It is empty for a hook, which
counts as a whole."""

_ADDRESSES = ("email", "email_issuer", "commit_email")
_FLAGS = ("admin", "disabled", "public", "internal", "proposals", "writers_create", *_ADDRESSES)
_TABLES = (*GIVING, "protect")


def settings_of(name: str, record: Mapping[str, Any]) -> Iterator[tuple[Setting, Any]]:
    """Yields the settings that decide about access, with their values."""
    if name.startswith(PREFIX):
        if record:
            yield (), record
        return
    yield from (((field,), record[field]) for field in _FLAGS if field in record)
    for field in _TABLES:
        yield from (((field, key), value) for key, value in record.get(field, {}).items())


def closed_to(
    present: Mapping[str, ShownRecord],
    saved: Mapping[str, ShownRecord],
    may_change: Callable[[str, Setting], bool],
) -> dict[str, ShownRecord]:
    """Returns the present records without the access that the saved ones lack.
    Only the settings that ``may_change`` accepts differ."""
    both = narrowed(present, _as_limits(present, saved))
    result = {}
    for name, record in present.items():
        allowed = _with_saved_requirements(both.get(name, {}), saved.get(name, {}))
        closed = _with_settings(name, record, allowed, may_change)
        if closed:
            result[name] = closed
    return result


def patch_between(present: Mapping[str, ShownRecord], closed: Mapping[str, ShownRecord]) -> Patch:
    return {
        name: difference(record, closed[name]) if name in closed else None
        for name, record in present.items()
        if record != closed.get(name, {})
    }


def is_in_use(caller: WhoAmI, name: str, setting: Setting) -> bool:
    """Whether the caller needs this setting to stay a cluster admin."""
    if name != caller.get("account"):
        return False
    label = caller["name"].rpartition("/")[2]
    return setting in (("admin",), ("disabled",), ("tokens", label), ("links", label))


def _as_limits(present: Mapping[str, ShownRecord], saved: Mapping[str, ShownRecord]) -> LaterRights:
    """An owner that the backup lacks has no rights, and a missing rule stands for the default."""
    limits = dict(saved)
    renames = renames_in(saved)
    repositories = [name for name in present if "/" in name and not name.startswith(PREFIX)]
    for name, record in present.items():
        if record.get("kind") in ("user", "group"):
            limits.setdefault(renames.get(name, name), {"kind": record["kind"]})
    for name in repositories:
        record = limits.get(name, {})
        defaults = {pattern: ShownRule() for pattern in ALWAYS}
        limits[name] = {**record, "protect": defaults | record.get("protect", {})}
    return LaterRights(limits, {name: name for name in repositories}, {})


def _with_saved_requirements(record: ShownRecord, saved: ShownRecord) -> ShownRecord:
    """Adds the approvals and statuses that the saved rules require."""
    rules = dict(record.get("protect", {}))
    for pattern in rules.keys() & saved.get("protect", {}).keys():
        rules[pattern] = _stricter(rules[pattern], saved["protect"][pattern])
    return {**record, "protect": rules} if rules else record


def _stricter(present: ShownRule, saved: ShownRule) -> ShownRule:
    required = (field for field in SETTINGS if not field.lists_names and field.is_set(saved))
    return present | {
        field.name: field.stricter(field.of(present), field.of(saved)) for field in required
    }


def _with_settings(
    name: str,
    record: ShownRecord,
    allowed: ShownRecord,
    may_change: Callable[[str, Setting], bool],
) -> ShownRecord:
    """Returns ``record`` with the values that ``allowed`` has for the settings that may change."""
    before = dict(settings_of(name, record))
    after = dict(settings_of(name, allowed))
    result: dict[str, Any] = deepcopy(dict(record))
    for setting in sorted(before.keys() | after.keys()):
        if before.get(setting) == after.get(setting) or not may_change(name, setting):
            continue
        if not setting:
            return allowed
        field, *keys = setting
        if field == "protect" and "unfinished" in record:
            continue  # these rules last only until the repository's restore ends
        holder, key = (result[field], keys[0]) if keys else (result, field)
        if setting in after:
            holder[key] = after[setting]
        else:
            del holder[key]
    return cast("ShownRecord", {field: each for field, each in result.items() if each != {}})
