"""Computes the merge patches that give a cluster the access records of an export or a backup."""

import json
from collections.abc import Callable, Mapping
from collections.abc import Set as AbstractSet
from typing import Any

from node.cli.client.records import Patch, portions
from node.common.answers.records import ShownRecord
from node.records.access.former_names import ROLE_FIELDS
from node.records.access.hooks.hooks import PREFIX
from node.records.access.protection.fields import CREDENTIAL_PREFIX, NAME_LISTS
from node.records.access.protection.rule_patches import adds_approvals
from node.records.access.records import decode, encode

CLOSING = (
    ("disabled", True),
    ("archived", True),
    ("admin", None),
    ("public", None),
    ("internal", None),
    ("writers_create", None),
)
"""The (field, value) pairs that can only revoke access.
Other removals, such as of a rule or an expiry, often widen access."""
GIVING = ("tokens", "keys", "links", "jobs", *ROLE_FIELDS)
"""Removing a whole entry from one of these fields can revoke access, but never widen it."""
_NAMING_ANY = ("protect", "grants", "creators")
"""The fields of an owner that may name any account or group, so they are written last."""


def difference(before: Any, after: Any) -> dict[str, Any]:
    """Returns the merge patch (RFC 7396) that turns ``before`` into ``after``."""
    patch: dict[str, Any] = {name: None for name in before if name not in after}
    for name, value in after.items():
        old = before.get(name)
        if isinstance(value, dict) and isinstance(old, dict):
            inner = difference(old, value)
            if inner:
                patch[name] = inner
        elif name not in before or old != value:
            patch[name] = value
    if adds_approvals(before, patch):
        patch["strict"] = after.get("strict")  # otherwise the node would set it
    for field in ("email_issuer", "commit_email"):
        if "email" in patch and field in after:
            patch[field] = after[field]  # otherwise the node would clear it
    return patch


def possible_of(
    wanted: dict[str, ShownRecord], there: AbstractSet[str], removed: AbstractSet[str]
) -> tuple[dict[str, ShownRecord], list[str]]:
    """Returns the records to import, and the names to skip.
    Missing repositories and removed accounts or groups are skipped."""
    left_out = [name for name in wanted if name in removed or ("/" in name and name not in there)]
    kept = {name: _without(each, removed) for name, each in wanted.items() if name not in left_out}
    return kept, left_out


def _without(record: ShownRecord, removed: AbstractSet[str]) -> ShownRecord:
    """Returns the record without its references to removed accounts and groups."""
    result = record.copy()
    for what in ROLE_FIELDS:
        if what in result:
            result[what] = {who: role for who, role in result[what].items() if who not in removed}
    if "protect" in result:
        result["protect"] = rules_naming(result["protect"], lambda who: who not in removed)
    return result


def rules_naming(
    rules: Mapping[str, Mapping[str, Any]], is_kept: Callable[[str], bool]
) -> dict[str, Any]:
    """Returns protection rules without the roles, accounts and groups that are not kept."""

    def kept(names: list[str]) -> list[str]:
        return [name for name in names if name.startswith(CREDENTIAL_PREFIX) or is_kept(name)]

    return {
        pattern: {
            field: kept(value) if field in NAME_LISTS else value for field, value in rule.items()
        }
        for pattern, rule in rules.items()
    }


def steps_of(patch: Patch, before: dict[str, ShownRecord]) -> list[Patch]:
    """Splits a patch into ordered requests.
    Revocations come first, and each account precedes the records that mention it."""
    ordered = dict(sorted(patch.items(), key=lambda item: _order(*item)))
    steps = list(portions(ordered, before))
    if len(steps) == 1:
        return steps

    revocations = {name: _revocations(each or {}) for name, each in patch.items() if name in before}
    first = {name: revoked for name, revoked in revocations.items() if revoked}
    last = {
        name: {field: each[field] for field in _NAMING_ANY if field in each}
        for name, each in patch.items()
        if "/" not in name and each and each.keys() & _NAMING_ANY
    }
    ordered |= {
        name: {field: value for field, value in patch[name].items() if field not in _NAMING_ANY}
        for name in last
    }
    return [*portions(first, before), *portions(ordered, before), *portions(last, before)]


def _revocations(patch: Patch) -> Patch:
    """Returns the part of a record's patch that only revokes access."""
    taken: Patch = {}
    for name, value in patch.items():
        if (name, value) in CLOSING or (name in GIVING and value is None):
            taken[name] = value
        elif name in GIVING:
            gone = [label for label, entry in value.items() if entry is None]
            if gone:
                taken[name] = dict.fromkeys(gone)
    return taken


def as_stored(found: dict[str, ShownRecord]) -> dict[str, ShownRecord]:
    """Returns the records as a node would store them: validated, and without defaults.
    Raises ``RecordRefused``."""
    return {
        name: json.loads(encode(decode(name, json.dumps(each).encode())))
        for name, each in found.items()
    }


def _order(name: str, patch: Any) -> int:
    if patch is None:
        return 3
    if "/" in name or name.startswith(PREFIX):
        return 2
    return 1 if "members" in patch else 0
