"""Reads the active rulesets of a repository on GitHub, including those of its organization."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from node.importing.hosts.api import SourceApi
from node.importing.protection.globs import BRANCHES, TAGS, Glob
from node.importing.protection.rule import Allowed, Rule
from node.importing.protection.source_rules import (
    CONVERSATIONS,
    HEAD,
    ONE_APP,
    PEOPLE,
    SourceRule,
    lacking,
)

ADMIN_ROLE_ID = 5
_TRANSLATED = frozenset(
    {"creation", "update", "deletion", "non_fast_forward", "pull_request", "required_status_checks"}
)


class _Check(Struct):
    context: str
    integration_id: int | None = None


class _Parameters(Struct, frozen=True):
    required_approving_review_count: int = 0
    require_code_owner_review: bool = False
    required_review_thread_resolution: bool = False
    required_reviewers: Sequence[object] = ()
    required_status_checks: Sequence[_Check] = ()
    strict_required_status_checks_policy: bool = False


class _Rule(Struct):
    type: str
    parameters: _Parameters | None = None


class _Actor(Struct):
    actor_type: str = ""
    actor_id: int | None = None
    bypass_mode: str = "always"

    @property
    def is_admin_role(self) -> bool:
        is_role = (self.actor_type, self.actor_id) == ("RepositoryRole", ADMIN_ROLE_ID)
        return is_role and self.bypass_mode != "pull_request"


class _RefNames(Struct, frozen=True):
    include: Sequence[str] = ()
    exclude: Sequence[str] = ()


class _Conditions(Struct):
    ref_name: _RefNames | None = None


class _Ruleset(Struct):
    id: int
    name: str = ""
    target: str = "branch"
    enforcement: str = "active"
    conditions: _Conditions | None = None
    rules: Sequence[_Rule] = ()
    bypass_actors: Sequence[_Actor] | None = None
    """Only those who may edit the ruleset see them."""


def read(api: SourceApi, repository: str) -> Iterator[SourceRule]:
    """``repository`` is its URL in the API. Raises ``CommandError``."""
    first = api.get(f"{repository}/rulesets?includes_parents=true&per_page=100")
    if first.status == 403:  # every reader may list them, unless the owner's plan has none
        return
    for listed in api.items_if_any(first, _Ruleset, "rulesets"):
        if listed.enforcement != "active" or listed.target == "repository":
            continue
        answer = api.get(f"{repository}/rulesets/{listed.id}?includes_parents=true")
        if answer.status == 200:
            yield _translated(answer.decoded(_Ruleset, "a ruleset"))
        else:
            yield SourceRule(listed.name, [], Rule(), [f"it cannot be read ({answer.reason})"])


def _translated(found: _Ruleset) -> SourceRule:
    rules = {each.type: each.parameters or _Parameters() for each in found.rules}
    names = (found.conditions and found.conditions.ref_name) or _RefNames()
    prefix = TAGS if found.target == "tag" else BRANCHES
    refs = [_glob(prefix, each) for each in names.include]
    actors = found.bypass_actors or ()
    exempt = Allowed.ADMINS if any(each.is_admin_role for each in actors) else Allowed.NOBODY

    # To update a tag is to move it, which needs ``force`` here.
    restricts_pushes = ("creation" if prefix == TAGS else "update") in rules
    keeps_history = not rules.keys().isdisjoint({"deletion", "non_fast_forward", "update"})
    # A rule for these refs replaces the default rule, which reserves ``force`` for admins.
    otherwise = Allowed.ADMINS if prefix == TAGS or HEAD in refs else Allowed.WRITERS
    reviews = rules.get("pull_request")
    checks = rules.get("required_status_checks") or _Parameters()
    rule = Rule(
        push=exempt if restricts_pushes else Allowed.WRITERS,
        force=exempt if keeps_history else otherwise,
        statuses=frozenset(each.context for each in checks.required_status_checks),
        strict=checks.strict_required_status_checks_policy,
        bypass=exempt,
        approvals=reviews.required_approving_review_count if reviews else None,
        skip_review=exempt,
        code_owners=bool(reviews and reviews.require_code_owner_review),
    )

    others = sorted(rules.keys() - _TRANSLATED)
    names_actors = not all(each.is_admin_role for each in actors)
    lacks = {
        PEOPLE: names_actors or (reviews and reviews.required_reviewers),
        "it restricts only the creation of branches": "creation" in rules and not restricts_pushes,
        ONE_APP: any(each.integration_id for each in checks.required_status_checks),
        CONVERSATIONS: reviews and reviews.required_review_thread_resolution,
        f"it has {', '.join(others)}": others,
    }
    exceptions = [_glob(prefix, each) for each in names.exclude]
    return SourceRule(found.name, refs, rule, lacking(lacks), exceptions)


def _glob(prefix: str, text: str) -> Glob | str:
    if text == "~DEFAULT_BRANCH":
        return HEAD
    return Glob(f"{prefix}**" if text == "~ALL" else text)
