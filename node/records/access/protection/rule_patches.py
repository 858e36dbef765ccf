"""Keeps what a rule's statuses guarantee when a patch adds approvals to the rule.

Without approvals, the statuses must have passed on the very commit that the branch moves to. With
approvals, they are judged on a pull request's head, whose files are those that land only if the
head contains the branch's tip. So the rule becomes ``strict``, unless the patch names that field.
"""

from collections.abc import Mapping
from typing import Any

Json = Mapping[str, Any]


def adds_approvals(rule: Json, patch: Json) -> bool:
    """Whether the patch adds approvals to a rule that requires statuses, and keeps some of them."""
    keeps_statuses = rule.get("statuses") and patch.get("statuses", True)
    is_added = rule.get("approvals") is None and isinstance(patch.get("approvals"), int)
    return bool(keeps_statuses) and is_added


def completed(rule: Json, patch: Json) -> Json:
    """Returns the patch of one rule as it is applied."""
    return {"strict": True, **patch} if adds_approvals(rule, patch) else patch


def with_completed_rules(record: Json | None, patch: object) -> object:
    """Returns the patch of a record as it is applied. The patch may be malformed."""
    if not (record and isinstance(patch, dict) and isinstance(patch.get("protect"), dict)):
        return patch
    present = record.get("protect", {})
    rules = {
        pattern: completed(present.get(pattern, {}), wish) if isinstance(wish, dict) else wish
        for pattern, wish in patch["protect"].items()
    }
    return patch | {"protect": rules}
