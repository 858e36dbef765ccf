"""Translates between GitHub's ``required_pull_request_reviews`` and the approvals that a protection
rule requires.

    required_approving_review_count   ``approvals``
    require_code_owner_reviews        ``code_owners``
    bypass_pull_request_allowances    ``skip_review``

``dismiss_stale_reviews`` and ``require_last_push_approval`` are always enforced. The rule records
their values only to return them, because Terraform would otherwise plan a change forever.
This API cannot name a rule's ``approvers``, so they stay for as long as the rule has approvals.
"""

from typing import Annotated

from msgspec import Meta, Struct

from api.github.request import ApiRequest
from api.github.settings import fixed, people
from api.github.settings.people import People
from node.records.access.records import APPROVALS_MAX, Protection
from node.service.github.values import Json

_FLAGS = ("dismiss_stale_reviews", "require_last_push_approval")
INITIAL = Protection(approvals=1)
"""Has GitHub's values for the settings that a request omits."""


class Reviews(Struct, forbid_unknown_fields=True):
    required_approving_review_count: Annotated[int, Meta(ge=0, le=APPROVALS_MAX)] | None = None
    dismiss_stale_reviews: bool | None = None
    require_last_push_approval: bool | None = None
    require_code_owner_reviews: bool | None = None
    dismissal_restrictions: People | None = None
    bypass_pull_request_allowances: People | None = None


async def fields_of(req: ApiRequest, asked: Reviews, before: Protection) -> Json:
    """Returns the fields of the rule. A setting that is omitted comes from ``before``."""
    _refuse_unsupported(asked)
    count = asked.required_approving_review_count
    owners = asked.require_code_owner_reviews
    allowed = asked.bypass_pull_request_allowances
    skip_review = before.skip_review
    if allowed is not None:
        skip_review = tuple(await people.names_of(req, allowed, "bypass_pull_request_allowances"))

    def is_set(flag: str) -> bool:
        given: bool | None = getattr(asked, flag)
        return flag in before.github_flags if given is None else given

    return {
        "approvals": before.approvals if count is None else count,
        "code_owners": before.code_owners if owners is None else owners,
        "skip_review": skip_review,
        "github_flags": tuple(filter(is_set, _FLAGS)),
    }


def _refuse_unsupported(asked: Reviews) -> None:
    dismissing = asked.dismissal_restrictions
    if dismissing and (dismissing.users or dismissing.teams or dismissing.apps):
        raise fixed.invalid(
            "In gitquorum, the repository's admins may dismiss a review: "
            "omit dismissal_restrictions."
        )


def shown(req: ApiRequest, url: str, rule: Protection) -> Json:
    result: Json = {
        "url": url,
        "required_approving_review_count": rule.approvals,
        "require_code_owner_reviews": rule.code_owners,
        **{flag: flag in rule.github_flags for flag in _FLAGS},
    }
    if exempt := people.present_names(req, rule.skip_review):
        result["bypass_pull_request_allowances"] = people.shown(req, exempt)
    return result
