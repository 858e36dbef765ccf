"""Reads the active rulesets of a repository on GitHub, including those of its organization."""

from collections.abc import Iterator, Sequence
from typing import Any, ClassVar

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.protection.fields import Fields, Json, parsed
from node.cli.importing.protection.github_names import (
    ADMINS,
    STRANGERS,
    WRITERS,
    GithubNames,
    Listed,
)
from node.cli.importing.protection.globs import BRANCHES, TAGS, Glob
from node.cli.importing.protection.merge_queue import MergeQueue
from node.cli.importing.protection.rule import Rule
from node.cli.importing.protection.source_rules import ALL_METHODS, HEAD, Lack, SourceRule, lacking

_HARMLESS_TYPE = "copilot_code_review"
"""It asks for a review, and blocks nothing."""


class _Check(Fields, frozen=True):
    context: str
    integration_id: int | None = None


class _Checks(Fields, frozen=True):
    required_status_checks: Sequence[_Check] = ()
    strict_required_status_checks_policy: bool = False

    HARMLESS: ClassVar = {"do_not_enforce_on_create"}


class _Reviews(Fields, frozen=True):
    required_approving_review_count: int = 0
    require_code_owner_review: bool = False
    require_last_push_approval: bool = False
    required_review_thread_resolution: bool = False
    required_reviewers: Sequence[object] = ()
    allowed_merge_methods: Sequence[str] | None = None

    HARMLESS: ClassVar = {
        # Here, a change always outdates an approval, and only admins dismiss another's review.
        "dismiss_stale_reviews_on_push",
        "dismissal_restriction",
        # These concern only Copilot. The second is on by default.
        "automatic_copilot_code_review_enabled",
        "require_extra_approval_for_unattributed_changes",
    }

    @property
    def approvals(self) -> int:
        return max(self.required_approving_review_count, int(self.require_last_push_approval))


class _Update(Fields, frozen=True):
    HARMLESS: ClassVar = {"update_allows_fetch_and_merge"}


_PARAMETERS: dict[str, type[Fields]] = {
    "creation": Fields,
    "deletion": Fields,
    "merge_queue": MergeQueue,
    "non_fast_forward": Fields,
    "pull_request": _Reviews,
    "required_status_checks": _Checks,
    "update": _Update,
}
"""The types of rules that are translated."""


class _Rule(Fields, frozen=True):
    type: str
    parameters: Json | None = None


class _Actor(Fields, frozen=True):
    actor_type: str = ""
    actor_id: int | None = None
    bypass_mode: str = "always"

    @property
    def is_unlimited(self) -> bool:
        return self.bypass_mode in ("always", "exempt")


class _RefNames(Fields, frozen=True):
    include: Sequence[str] = ()
    exclude: Sequence[str] = ()


class _Conditions(Fields, frozen=True):
    ref_name: _RefNames | None = None

    # GitHub lists only the rulesets that apply to this repository.
    HARMLESS: ClassVar = {
        "organization_id",
        "organization_name",
        "organization_property",
        "repository_id",
        "repository_name",
        "repository_property",
    }


class _Ruleset(Fields, frozen=True):
    id: int
    name: str = ""
    target: str = "branch"
    enforcement: str = "active"
    conditions: _Conditions | None = None
    rules: Sequence[_Rule] = ()
    bypass_actors: Sequence[_Actor] | None = None
    """Only those who may edit the ruleset see them."""

    HARMLESS: ClassVar = {"current_user_can_bypass", "source", "source_type"}


def read(api: SourceApi, repository: str, names: GithubNames) -> Iterator[SourceRule]:
    """``repository`` is its URL in the API. Raises ``CommandError``."""
    first = api.get(f"{repository}/rulesets?includes_parents=true&per_page=100")
    if first.status == 403:  # every reader may list them, unless the owner's plan has none
        return
    for listed in api.items_if_any(first, _Ruleset, "rulesets"):
        if listed.enforcement in ("disabled", "evaluate"):
            continue
        answer = api.get(f"{repository}/rulesets/{listed.id}?includes_parents=true")
        if answer.status == 200:
            yield _translated(answer.decoded(Json, "a ruleset"), names)
        else:
            yield SourceRule(listed.name, [], Rule(), [f"it cannot be read ({answer.reason})"])


def _translated(given: Json, names: GithubNames) -> SourceRule:
    found, unknown = parsed(given, _Ruleset)
    types = {each.type for each in found.rules} - {_HARMLESS_TYPE}
    if found.target not in ("branch", "tag"):
        lack = f"it has {', '.join(sorted(types))} for the target {found.target}"
        return SourceRule(found.name, [], Rule(), lacking({lack: types}) + unknown)
    rules: dict[str, Any] = {}
    for each in found.rules:
        if shape := _PARAMETERS.get(each.type):
            rules[each.type], more = parsed(each.parameters or {}, shape, f"{each.type}.")
            unknown += more

    ref_names = (found.conditions and found.conditions.ref_name) or _RefNames()
    prefix = TAGS if found.target == "tag" else BRANCHES
    refs = [_glob(prefix, each) for each in ref_names.include]
    actors = found.bypass_actors or ()
    exempt = _exempt([each for each in actors if each.is_unlimited], names)

    # To update a tag is to move it, which needs ``force`` here.
    restricts_pushes = ("creation" if prefix == TAGS else "update") in rules
    keeps_history = not rules.keys().isdisjoint({"deletion", "non_fast_forward", "update"})
    # A rule for these refs replaces the default rule, which reserves ``force`` for admins.
    otherwise = ADMINS if prefix == TAGS or HEAD in refs else WRITERS
    reviews: _Reviews | None = rules.get("pull_request")
    checks: _Checks = rules.get("required_status_checks") or _Checks()
    queue: MergeQueue | None = rules.get("merge_queue")
    without_reviews = 0 if queue else None
    rule = Rule(
        statuses=frozenset(each.context for each in checks.required_status_checks),
        strict=checks.strict_required_status_checks_policy or queue is not None,
        approvals=reviews.approvals if reviews else without_reviews,
        code_owners=bool(reviews and reviews.require_code_owner_review),
    ).naming(
        push=(exempt if restricts_pushes else WRITERS).names,
        force=(exempt if keeps_history else otherwise).names,
        bypass=exempt.names,
        skip_review=exempt.names,
    )

    methods = queue.methods if queue else ALL_METHODS
    if reviews and reviews.allowed_merge_methods is not None:
        methods = methods.intersection(reviews.allowed_merge_methods)
    others = sorted(types - rules.keys())
    kinds = {each.actor_type for each in actors}
    is_limited = not all(each.is_unlimited for each in actors)
    lacks = {
        Lack.PEOPLE: exempt.has_strangers,
        Lack.APPS: "Integration" in kinds,
        Lack.DEPLOY_KEYS: "DeployKey" in kinds,
        "it lets some people bypass it only in pull requests": is_limited,
        "it asks chosen teams to review some files": reviews and reviews.required_reviewers,
        "it restricts only the creation of branches": "creation" in rules and not restricts_pushes,
        Lack.ONE_APP: any(each.integration_id for each in checks.required_status_checks),
        Lack.CONVERSATIONS: reviews and reviews.required_review_thread_resolution,
        f"it has {', '.join(others)}": others,
    }
    exceptions = [_glob(prefix, each) for each in ref_names.exclude]
    return SourceRule(found.name, refs, rule, lacking(lacks) + unknown, exceptions, methods=methods)


def _exempt(actors: Sequence[_Actor], names: GithubNames) -> Listed:
    def ids(kind: str) -> list[int | None]:
        return [each.actor_id for each in actors if each.actor_type == kind]

    found = names.of(ids("User"), ids("Team"))
    for each in actors:
        if each.actor_type == "RepositoryRole":
            found |= names.with_role(each.actor_id)
        elif each.actor_type == "OrganizationAdmin":
            found |= names.owners()
        elif each.actor_type not in ("User", "Team", "Integration", "DeployKey"):
            found |= STRANGERS
    return found


def _glob(prefix: str, text: str) -> Glob | str:
    if text == "~DEFAULT_BRANCH":
        return HEAD
    return Glob(f"{prefix}**" if text == "~ALL" else text)
