"""Hides and removes the references to removed accounts and groups.

Such a reference grants nothing, because the name keeps its tombstone and is never used again. It
only takes room.
"""

from collections.abc import Iterator, Mapping
from heapq import merge
from itertools import groupby
from typing import Any

from node.records.access.former_names import ROLE_FIELDS
from node.records.access.offboarding.effects import Patch
from node.records.access.offboarding.remaining import Remaining
from node.records.access.protection.fields import NAME_LISTS, Holds, holding
from node.records.access.records import Removed, protect_of
from node.records.access.state import AccessState
from node.records.access.terms import Term

_TOMBSTONE = Removed()


def is_removed(access: AccessState, name: str) -> bool:
    """Whether this is the last or a former name of a removed account or group."""
    return access.record(access.present_owner(name)) == _TOMBSTONE


def removed_names(access: AccessState, after: str = "") -> Iterator[str]:
    return (
        found.name
        for found in access.find(Term.KIND, "removed", after)
        if found.value == _TOMBSTONE
    )


def account_names(access: AccessState, after: str = "") -> Iterator[str]:
    """Yields the names of all accounts and tombstones, in order."""
    return merge(*(access.names(Term.KIND, kind, after) for kind in ("user", "removed")))


def without_removed(access: AccessState, shown: Mapping[str, Any]) -> dict[str, Any]:
    """Takes removed names out of the roles in a record, which is given as JSON."""
    result = dict(shown)
    for field in shown.keys() & ROLE_FIELDS:
        result[field] = {
            name: role for name, role in shown[field].items() if not is_removed(access, name)
        }
        if not result[field]:
            del result[field]
    return result


def cleanups(access: AccessState, name: str, after: str = "") -> Iterator[tuple[str, Patch]]:
    """Yields each record that refers to a removed name, with the fields of a merge patch that
    removes the references.

    A reference stays while it explains why a person must step in, so that ``doctor`` can report
    that: the role of the last admin, and the last name in a rule's ``push``, ``force``,
    ``reporters`` or ``approvers``.
    """
    remaining = Remaining(access)
    for other, _ in groupby(
        merge(
            *(
                access.names(kind, name, after)
                for kind in (Term.MEMBER, Term.GRANTEE, Term.RULE_NAME)
            )
        )
    ):
        record = access.record(other)
        fields: dict[str, Any] = {}
        for field in ROLE_FIELDS:
            role = getattr(record, field, {}).get(name)
            if role and (role != "admin" or not _lacks_admin(remaining, other, field)):
                fields[field] = {name: None}
        for pattern, rule in protect_of(record).items():
            for action in NAME_LISTS:
                left = [each for each in getattr(rule, action) if each != name]
                if name in getattr(rule, action) and (left or action in holding(Holds.EXEMPT)):
                    fields.setdefault("protect", {}).setdefault(pattern, {})[action] = left
        yield other, fields


def _lacks_admin(remaining: Remaining, record: str, field: str) -> bool:
    """Whether no admin is left where the roles in this field apply."""
    if field == "grants":
        return not remaining.repository_has_admin(record)
    return field == "members" and not remaining.owner_has_admin(record)
