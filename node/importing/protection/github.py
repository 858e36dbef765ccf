"""Reads GitHub's classic branch protection, and its rulesets (``rulesets.py``).

Every reader sees which branches are protected, and the rulesets. Only admins may read a branch's
classic protection. REST shows it for each existing branch, and only GraphQL shows the pattern from
which it comes.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any
from urllib.parse import quote

from msgspec import Struct

from node.client.errors import CommandError
from node.importing.hosts.api import SourceApi
from node.importing.hosts.listing import Host
from node.importing.protection import rulesets
from node.importing.protection.globs import BRANCHES, Glob
from node.importing.protection.rule import UNRESTRICTED, Allowed, Rule
from node.importing.protection.source_rules import (
    CONVERSATIONS,
    LINEAR_HISTORY,
    ONE_APP,
    PEOPLE,
    SIGNATURES,
    SourceRule,
    SourceRules,
    lacking,
    stand_in,
)

_PATTERNS = """
query($owner: String!, $name: String!) {
  repository(owner: $owner, name: $name) {
    branchProtectionRules(first: 100) {
      pageInfo { hasNextPage }
      nodes { pattern matchingRefs(first: 100) { nodes { name } } }
    }
  }
}
"""


class _Switch(Struct, frozen=True):
    enabled: bool = False


class _Check(Struct):
    context: str
    app_id: int | None = None


class _Checks(Struct, frozen=True):
    strict: bool = False
    contexts: Sequence[str] = ()
    checks: Sequence[_Check] = ()

    @property
    def statuses(self) -> frozenset[str]:
        return frozenset((*self.contexts, *(each.context for each in self.checks)))


class _People(Struct, frozen=True):
    users: Sequence[Any] = ()
    teams: Sequence[Any] = ()
    apps: Sequence[Any] = ()

    def __bool__(self) -> bool:
        return bool(self.users or self.teams or self.apps)


class _Reviews(Struct):
    required_approving_review_count: int = 0
    require_code_owner_reviews: bool = False
    bypass_pull_request_allowances: _People | None = None


class _Protection(Struct):
    enabled: bool = False
    required_status_checks: _Checks | None = None
    required_pull_request_reviews: _Reviews | None = None
    restrictions: _People | None = None
    enforce_admins: _Switch = _Switch()
    lock_branch: _Switch = _Switch()
    allow_force_pushes: _Switch = _Switch()
    allow_deletions: _Switch = _Switch()
    required_signatures: _Switch = _Switch()
    required_linear_history: _Switch = _Switch()
    required_conversation_resolution: _Switch = _Switch()


class _Branch(Struct):
    name: str
    protected: bool = False
    """It is true for both kinds of rules."""
    protection: _Protection | None = None
    """The part of the classic protection that every reader sees."""


def read(api: SourceApi, host: Host, path: str, head: str | None) -> SourceRules:
    """``head`` is the name of the default branch. Raises ``CommandError``."""
    repository = host.api_url(path)
    found = SourceRules(list(rulesets.read(api, repository)))
    branches = _protected_branches(api, repository)
    refs = [BRANCHES + each.name for each in branches]
    head_ref = head and BRANCHES + head
    in_rulesets = set[str]().union(*(each.existing(refs, head_ref) for each in found.rules))

    classic: dict[str, SourceRule] = {}
    for branch in branches:
        summary = branch.protection or _Protection()
        answer = api.get(f"{repository}/branches/{quote(branch.name)}/protection")
        if answer.status == 200:
            protection = answer.decoded(_Protection, "a branch's protection")
            classic[branch.name] = _translated(branch.name, protection)
        elif summary.enabled or BRANCHES + branch.name not in in_rulesets:
            known = Rule(statuses=(summary.required_status_checks or _Checks()).statuses)
            found.rules.append(stand_in(branch.name, answer.reason, known))

    try:
        found.rules += list(_by_pattern(_patterns(api, host, path), classic))
    except CommandError as error:
        found.warnings.append(f"classic rules for future branches cannot be read: {error}")
    found.rules += classic.values()
    return found


def _protected_branches(api: SourceApi, repository: str) -> list[_Branch]:
    first = api.get(f"{repository}/branches?protected=true&per_page=100")
    if first.status == 403:  # a plan without protection may refuse the filter
        first = api.get(f"{repository}/branches?per_page=100")
    return [each for each in api.items_if_any(first, _Branch, "branches") if each.protected]


def _translated(branch: str, found: _Protection) -> SourceRule:
    exempt = Allowed.NOBODY if found.enforce_admins.enabled else Allowed.ADMINS
    checks = found.required_status_checks or _Checks()
    reviews = found.required_pull_request_reviews
    pushers = Allowed.WRITERS if found.restrictions is None else Allowed.ADMINS
    may_rewrite = found.allow_force_pushes.enabled and found.allow_deletions.enabled
    rule = Rule(
        push=exempt if found.lock_branch.enabled else pushers,
        force=UNRESTRICTED.force if may_rewrite else exempt,
        statuses=checks.statuses,
        strict=checks.strict and bool(checks.statuses),
        bypass=exempt,
        approvals=reviews.required_approving_review_count if reviews else None,
        skip_review=exempt,
        code_owners=bool(reviews and reviews.require_code_owner_reviews),
    )
    lacks = {
        PEOPLE: found.restrictions or (reviews and reviews.bypass_pull_request_allowances),
        ONE_APP: any((each.app_id or 0) > 0 for each in checks.checks),
        SIGNATURES: found.required_signatures.enabled,
        LINEAR_HISTORY: found.required_linear_history.enabled,
        CONVERSATIONS: found.required_conversation_resolution.enabled,
    }
    return SourceRule(branch, [BRANCHES + branch], rule, lacking(lacks))


def _patterns(api: SourceApi, host: Host, path: str) -> dict[str, list[str]]:
    """Returns the pattern of each classic rule, with up to 100 of the branches that it protects."""
    if not api.token:
        raise CommandError("that needs a token")
    owner, _, name = path.partition("/")
    query = {"query": _PATTERNS, "variables": {"owner": owner, "name": name}}
    answer = api.query(f"{host.api.removesuffix('/v3')}/graphql", query)
    if answer.status != 200:
        raise answer.refusal()
    try:
        body = answer.decoded(dict[str, Any], "an answer of GraphQL")
        rules = body["data"]["repository"]["branchProtectionRules"]
        if rules["pageInfo"]["hasNextPage"]:
            raise CommandError("there are more than 100")
        return {
            str(each["pattern"]): [str(ref["name"]) for ref in each["matchingRefs"]["nodes"]]
            for each in rules["nodes"]
        }
    except (KeyError, TypeError) as error:
        raise CommandError("GraphQL does not show them to this token") from error


def _by_pattern(
    patterns: dict[str, list[str]], classic: dict[str, SourceRule]
) -> Iterator[SourceRule]:
    """Yields a rule for each pattern, and removes the branches that it covers from ``classic``."""
    for pattern, branches in patterns.items():
        known = [classic.pop(name) for name in branches if name in classic]
        refs = [Glob(BRANCHES + pattern)]
        if known:
            yield replace(known[0], name=pattern, refs=refs)
        elif not branches:
            lack = "it matches no branch yet, so only admins may create one here"
            yield SourceRule(pattern, refs, Rule(push=Allowed.ADMINS), [lack], is_stand_in=True)
