"""Translates between GitHub's ``required_pull_request_reviews`` and the approvals that a protection
rule requires.

``dismiss_stale_reviews`` and ``require_last_push_approval`` are always enforced. The rule records
their values only to return them, because Terraform would otherwise plan a change forever.
This API cannot name a rule's ``approvers``, so they stay for as long as the rule has approvals.
"""

from typing import Annotated

from msgspec import Meta, Struct, field, structs

from api.github.request import ApiRequest
from api.github.settings import fixed, people
from api.github.settings.people import People
from node.records.access.protection.fields import APPROVALS_MAX, FIELDS, Protection
from node.service.github.values import Json

_FLAGS = ("dismiss_stale_reviews", "require_last_push_approval")
INITIAL = Protection(approvals=1)
"""Has GitHub's values for the settings that a request omits."""


class Reviews(Struct, forbid_unknown_fields=True):
    """An attribute that has the name of a rule's field sets that field."""

    approvals: Annotated[int, Meta(ge=0, le=APPROVALS_MAX)] | None = field(
        default=None, name="required_approving_review_count"
    )
    code_owners: bool | None = field(default=None, name="require_code_owner_reviews")
    skip_review: People | None = field(default=None, name="bypass_pull_request_allowances")
    dismiss_stale_reviews: bool | None = None
    require_last_push_approval: bool | None = None
    dismissal_restrictions: People | None = None


NAMES = {each.name: each.encode_name for each in structs.fields(Reviews) if each.name in FIELDS}
"""GitHub's names for the fields of a rule."""


async def fields_of(req: ApiRequest, asked: Reviews, before: Protection) -> Json:
    """Returns the fields of the rule. A setting that is omitted comes from ``before``."""
    _refuse_unsupported(asked)
    fields: Json = {}
    for name, setting in NAMES.items():
        given = getattr(asked, name)
        if isinstance(given, People):
            given = tuple(await people.names_of(req, given, setting))
        fields[name] = getattr(before, name) if given is None else given

    def is_set(flag: str) -> bool:
        given: bool | None = getattr(asked, flag)
        return flag in before.github_flags if given is None else given

    return fields | {"github_flags": tuple(filter(is_set, _FLAGS))}


def _refuse_unsupported(asked: Reviews) -> None:
    dismissing = asked.dismissal_restrictions
    if dismissing and (dismissing.users or dismissing.teams or dismissing.apps):
        raise fixed.invalid(
            "In gitquorum, the repository's admins may dismiss a review: "
            "omit dismissal_restrictions."
        )


def shown(req: ApiRequest, url: str, rule: Protection) -> Json:
    result: Json = {"url": url}
    for name, setting in NAMES.items():
        value = getattr(rule, name)
        if not FIELDS[name].lists_names:
            result[setting] = value
        elif present := people.present_names(req, value):
            result[setting] = people.shown(req, present)
    return result | {flag: flag in rule.github_flags for flag in _FLAGS}
