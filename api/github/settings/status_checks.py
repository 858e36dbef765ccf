"""Translates between GitHub's ``required_status_checks`` and the statuses that a protection rule
requires.

``contexts`` and ``checks`` are two spellings of one list. There are no GitHub Apps, so a check
cannot be tied to one. A rule's ``reporters`` serve that purpose, and stay as they are for as long
as the rule has status checks.

GitHub returns both spellings. Older versions of Terraform's provider then plan a change forever,
because their configuration has only one. The rule therefore records which one such a provider has
sent, and the other one is empty in the responses to it.
"""

import re
from collections.abc import Iterable

from msgspec import Struct

from api.github.request import ApiRequest, from_terraform
from api.github.settings import fixed
from node.records.access.protection.fields import Protection
from node.service.github.values import Json

_ANY_APP = (None, -1)
_LIBRARY = re.compile(r"go-github/v([0-9]{1,4})\b")
"""The provider's user agent names only its library."""
_TOLERANT_LIBRARY = 67
"""From this version of the library on, the provider gets GitHub's responses."""


class _Check(Struct, forbid_unknown_fields=True):
    context: str
    app_id: int | None = None


class StatusChecks(Struct):
    strict: bool | None = None
    contexts: list[str] | None = None
    checks: list[_Check] | None = None


def contexts_of(asked: StatusChecks) -> list[str]:
    if any(check.app_id not in _ANY_APP for check in asked.checks or ()):
        advice = "To choose whose statuses count, use gitquorum repo protect --reporter"
        raise fixed.invalid(
            f"gitquorum has no GitHub Apps: omit app_id, or set it to -1. {advice}."
        )
    return unique([*(check.context for check in asked.checks or ()), *(asked.contexts or ())])


def argument_of(req: ApiRequest, asked: StatusChecks) -> str | None:
    """Returns the argument that an older provider was configured with.
    It sends ``contexts`` as checks with the app ID -1."""
    apps = {check.app_id for check in asked.checks or ()}
    if len(apps) != 1 or not _is_older_provider(req):
        return None
    return "contexts" if apps == {-1} else "checks"


def _is_older_provider(req: ApiRequest) -> bool:
    library = _LIBRARY.match(req.request.headers.get("user-agent", ""))
    return (
        library is not None
        and int(library[1]) < _TOLERANT_LIBRARY
        and from_terraform(req.request.headers)
    )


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


def shown(req: ApiRequest, url: str, rule: Protection) -> Json:
    lists = listed(rule.statuses or ())
    if rule.terraform and _is_older_provider(req):
        lists = {name: value if name == rule.terraform else [] for name, value in lists.items()}
    return {"url": url, "strict": rule.strict, **lists, "contexts_url": f"{url}/contexts"}
