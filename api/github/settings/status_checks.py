"""Translates between GitHub's ``required_status_checks`` and the statuses that a protection rule requires.

``contexts`` and ``checks`` are two spellings of one list. There are no GitHub Apps, so a check cannot be tied to one.
"""

from collections.abc import Iterable

from msgspec import Struct

from api.github.settings import fixed
from node.access.records import Protection
from node.workers.objects.shapes import Json

_ANY_APP = (None, -1)


class _Check(Struct, forbid_unknown_fields=True):
    context: str
    app_id: int | None = None


class StatusChecks(Struct):
    strict: bool | None = None
    contexts: list[str] | None = None
    checks: list[_Check] | None = None


def contexts_of(asked: StatusChecks) -> list[str]:
    if any(check.app_id not in _ANY_APP for check in asked.checks or ()):
        raise fixed.invalid("gitquorum has no GitHub Apps, so any writer may report a status: omit app_id, or set it to -1.")
    return unique([*(check.context for check in asked.checks or ()), *(asked.contexts or ())])


def unique(contexts: Iterable[str]) -> list[str]:
    """Drops repeated contexts. Their case does not matter."""
    found: dict[str, str] = {}
    for context in contexts:
        found.setdefault(context.casefold(), context)
    return list(found.values())


def are_enabled(rule: Protection) -> bool:
    return rule.statuses is not None or rule.strict


def listed(contexts: Iterable[str]) -> Json:
    """Returns both spellings of the list. Terraform's provider fails if one is missing."""
    names = unique(contexts)
    return {"contexts": names, "checks": [{"context": name, "app_id": None} for name in names]}


def shown(url: str, rule: Protection) -> Json:
    return {"url": url, "strict": rule.strict, **listed(rule.statuses or ()), "contexts_url": f"{url}/contexts"}
