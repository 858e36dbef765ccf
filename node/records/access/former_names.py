"""Keeps edits exact while records still mention an account or a group by a former name.

A renamed owner leaves a tombstone that leads to its present name, and every decision treats the two
names as one. An edit must do the same. Otherwise, withdrawing the role of ``rob`` would leave in
force the role that is still stored for ``bob``.
"""

from collections.abc import Callable, Mapping
from typing import Any, Literal, get_args

from node.records.access.protection.fields import NAME_LISTS
from node.records.access.records import ROLES
from node.records.access.state import AccessState

RoleField = Literal["members", "grants", "creators"]
ROLE_FIELDS: tuple[RoleField, ...] = get_args(RoleField)
"""The fields of a record that map accounts and groups to roles."""


def in_present_names(access: AccessState, patch: object) -> object:
    """Rewrites a record's merge patch to use present names. Each entry that it sets or removes also
    removes the entries under that owner's former names. Anything invalid is left for the validation
    of the record."""
    if not isinstance(patch, dict):
        return patch
    result = with_names(patch, access.present_owner)
    for field in ROLE_FIELDS:
        roles = result.get(field)
        if isinstance(roles, dict):
            result[field] = {
                former: None for name in roles for former in access.names_of(name)[1:]
            } | roles
    return result


def with_names(record: Mapping[str, Any], present: Callable[[str], str]) -> dict[str, Any]:
    """Maps the accounts and groups that a record or its patch mentions, as JSON. If several names
    of one owner have a role, the highest counts, as in a decision."""
    result = dict(record)
    for field in ROLE_FIELDS:
        roles = record.get(field)
        if isinstance(roles, dict):
            result[field] = {}
            for name, role in roles.items():
                result[field][present(name)] = max(
                    role, result[field].get(present(name)), key=_rank
                )
    rules = record.get("protect")
    if isinstance(rules, dict):
        result["protect"] = {
            pattern: _rule_with_names(rule, present) for pattern, rule in rules.items()
        }
    team = record.get("team")
    if isinstance(team, dict) and isinstance(team.get("organization"), str):
        result["team"] = team | {"organization": present(team["organization"])}
    return result


def _rule_with_names(rule: object, present: Callable[[str], str]) -> object:
    if not isinstance(rule, dict):
        return rule
    result = dict(rule)
    for field in NAME_LISTS:
        names = rule.get(field)
        if not isinstance(names, list | tuple):
            continue
        is_valid = all(isinstance(name, str) for name in names)
        if is_valid and any(present(name) != name for name in names):
            result[field] = list(dict.fromkeys(map(present, names)))
    return result


def _rank(role: object) -> int:
    """Ranks an invalid role highest, so that it is refused."""
    if role is None:
        return -1
    return ROLES.index(role) if role in ROLES else len(ROLES)
