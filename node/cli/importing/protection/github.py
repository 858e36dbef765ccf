"""Reads GitHub's classic branch protection, and its rulesets (``rulesets.py``).

Every reader sees which branches are protected, and the rulesets. Only admins may read a branch's
classic protection. REST shows it for each existing branch, and only GraphQL shows the pattern from
which it comes, and its merge queue.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import ClassVar
from urllib.parse import quote

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import Host
from node.cli.importing.people.directory import NOBODY, Directory
from node.cli.importing.protection import harmless_settings, rulesets
from node.cli.importing.protection.fields import Fields, Json, parsed
from node.cli.importing.protection.github_graphql import ClassicRule, RuleQueries
from node.cli.importing.protection.github_names import ADMINS, NO_ONE, WRITERS, GithubNames, Listed
from node.cli.importing.protection.globs import BRANCHES, Glob
from node.cli.importing.protection.merge_settings import (
    MergeSettings,
    methods_among,
    settings_at,
    with_settings,
)
from node.cli.importing.protection.rule import Allowed, Rule
from node.cli.importing.protection.source_rules import (
    Lack,
    Methods,
    SourceRule,
    SourceRules,
    lacking,
    stand_in,
)


class _SecurityFeature(Struct, frozen=True):
    status: str | None = None


class _Security(Struct, frozen=True):
    """Only admins see these. The other features raise alerts, and refuse nothing."""

    secret_scanning_push_protection: _SecurityFeature | None = None


class Settings(MergeSettings, frozen=True):
    allow_merge_commit: bool | None = None
    allow_squash_merge: bool | None = None
    allow_rebase_merge: bool | None = None
    delete_branch_on_merge: bool | None = None
    security_and_analysis: _Security | None = None

    HARMLESS: ClassVar = harmless_settings.GITHUB

    @property
    def deletes_branches(self) -> bool | None:
        return self.delete_branch_on_merge

    @property
    def methods(self) -> Methods:
        return methods_among(
            merge=self.allow_merge_commit,
            squash=self.allow_squash_merge,
            rebase=self.allow_rebase_merge,
        )

    @property
    def lacks(self) -> list[str]:
        security = self.security_and_analysis or _Security()
        scanning = security.secret_scanning_push_protection or _SecurityFeature()
        return lacking({"it refuses pushes that contain secrets": scanning.status == "enabled"})


class _Switch(Fields, frozen=True):
    enabled: bool = False


class _Check(Fields, frozen=True):
    context: str
    app_id: int | None = None


class _Checks(Fields, frozen=True):
    strict: bool = False
    contexts: Sequence[str] = ()
    checks: Sequence[_Check] = ()

    HARMLESS: ClassVar = {"enforcement_level"}  # It repeats ``enforce_admins``.

    @property
    def statuses(self) -> frozenset[str]:
        return frozenset((*self.contexts, *(each.context for each in self.checks)))


class _Actor(Struct, frozen=True):
    id: int | None = None


class _People(Fields, frozen=True):
    users: Sequence[_Actor] = ()
    teams: Sequence[_Actor] = ()
    apps: Sequence[_Actor] = ()

    def here(self, names: GithubNames) -> Listed:
        return names.of([each.id for each in self.users], [each.id for each in self.teams])


_UNKNOWN_PEOPLE = _People(users=[_Actor()])


class _Reviews(Fields, frozen=True):
    required_approving_review_count: int = 0
    require_code_owner_reviews: bool = False
    require_last_push_approval: bool = False
    bypass_pull_request_allowances: _People | None = None

    # Here, a change always outdates an approval, and only admins dismiss another's review.
    HARMLESS: ClassVar = {"dismiss_stale_reviews", "dismissal_restrictions"}

    @property
    def approvals(self) -> int:
        return max(self.required_approving_review_count, int(self.require_last_push_approval))


class _Protection(Fields, frozen=True):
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

    # Here, ``restrictions`` always cover the creation of a branch too.
    HARMLESS: ClassVar = {"allow_fork_syncing", "block_creations", "name"}


class _Branch(Struct):
    name: str
    protected: bool = False
    """It is true for both kinds of rules."""
    protection: _Protection | None = None
    """The part of the classic protection that every reader sees."""


def read(
    api: SourceApi, host: Host, path: str, head: str | None, directory: Directory = NOBODY
) -> SourceRules:
    """``head`` is the name of the default branch. Raises ``CommandError``."""
    repository = host.api_url(path)
    names = GithubNames(api, host, path, directory)
    found = SourceRules(list(rulesets.read(api, repository, names)), host="github")
    branches = _protected_branches(api, repository)
    refs = [BRANCHES + each.name for each in branches]
    head_ref = head and BRANCHES + head
    in_rulesets = set[str]().union(*(each.existing(refs, head_ref) for each in found.rules))

    classic: dict[str, Json] = {}
    for branch in branches:
        summary = branch.protection or _Protection()
        answer = api.get(f"{repository}/branches/{quote(branch.name)}/protection")
        if answer.status == 200:
            classic[branch.name] = answer.decoded(Json, "a branch's protection")
        elif summary.enabled or BRANCHES + branch.name not in in_rulesets:
            known = Rule(statuses=(summary.required_status_checks or _Checks()).statuses)
            found.rules.append(stand_in(branch.name, answer.reason, known))

    graphql = RuleQueries(api, host, path)
    try:
        found.rules += list(_by_pattern(graphql, classic, names))
    except CommandError as error:
        found.warnings.append(f"classic rules for future branches cannot be read: {error}")
        lack = f"its merge queue and required deployments cannot be read ({error})"
        found.rules += (_with_lack(_translated(*each, names), lack) for each in classic.items())

    settings = settings_at(api, repository)
    if settings and "allow_merge_commit" not in settings:  # REST shows it only to writers
        try:
            settings |= graphql.methods()
        except CommandError as error:
            found.warnings.append(f"the allowed merge methods cannot be read: {error}")
    return with_settings(found, settings, Settings)


def _protected_branches(api: SourceApi, repository: str) -> list[_Branch]:
    first = api.get(f"{repository}/branches?protected=true&per_page=100")
    if first.status == 403:  # a plan without protection may refuse the filter
        first = api.get(f"{repository}/branches?per_page=100")
    return [each for each in api.items_if_any(first, _Branch, "branches") if each.protected]


def _translated(
    branch: str,
    given: Json,
    names: GithubNames,
    *,
    has_queue: bool = False,
    force_pushers: _People | None = None,
) -> SourceRule:
    """Without ``enforce_admins``, admins are exempt from everything but the ban on force pushes
    and deletions."""
    found, unknown = parsed(given, _Protection)
    exempt = NO_ONE if found.enforce_admins.enabled else ADMINS
    checks = found.required_status_checks or _Checks()
    reviews = found.required_pull_request_reviews
    allowances = (reviews and reviews.bypass_pull_request_allowances) or _People()
    skippers = exempt | allowances.here(names)
    pushers = exempt if found.lock_branch.enabled else _pushers(found.restrictions, names)
    rewriters = _rewriters(found, force_pushers, names)
    without_reviews = 0 if has_queue else None
    rule = Rule(
        statuses=checks.statuses,
        strict=has_queue or (checks.strict and bool(checks.statuses)),
        approvals=reviews.approvals if reviews else without_reviews,
        code_owners=bool(reviews and reviews.require_code_owner_reviews),
    ).naming(
        push=pushers.names, force=rewriters.names, bypass=exempt.names, skip_review=skippers.names
    )
    lacks = {
        Lack.PEOPLE: any(each.has_strangers for each in (pushers, skippers, rewriters)),
        Lack.APPS: any(
            each and each.apps for each in (found.restrictions, allowances, force_pushers)
        ),
        Lack.ONE_APP: any((each.app_id or 0) > 0 for each in checks.checks),
        Lack.SIGNATURES: found.required_signatures.enabled,
        Lack.LINEAR_HISTORY: found.required_linear_history.enabled,
        Lack.CONVERSATIONS: found.required_conversation_resolution.enabled,
    }
    return SourceRule(branch, [BRANCHES + branch], rule, lacking(lacks) + unknown)


def _pushers(restrictions: _People | None, names: GithubNames) -> Listed:
    """Admins and maintainers may push without being listed."""
    if restrictions is None:
        return WRITERS
    return ADMINS | restrictions.here(names) | (names.maintainers() if names else NO_ONE)


def _rewriters(found: _Protection, force_pushers: _People | None, names: GithubNames) -> Listed:
    """Returns those who may both force-push and delete, which is one right here."""
    may_rewrite = found.allow_force_pushes.enabled and found.allow_deletions.enabled
    if force_pushers is None:
        return WRITERS if may_rewrite else NO_ONE
    listed = force_pushers.here(names)
    if not found.allow_deletions.enabled:
        return listed._replace(names=NO_ONE.names)
    return listed | (ADMINS if may_rewrite else NO_ONE)


def _by_pattern(
    graphql: RuleQueries, classic: dict[str, Json], names: GithubNames
) -> Iterator[SourceRule]:
    """``classic`` has the protection of each branch."""
    remaining = dict(classic)
    for each in graphql.classic_rules():
        known = [remaining.pop(name) for name in each.branches if name in remaining]
        refs = [Glob(BRANCHES + each.pattern)]
        if known:
            yield replace(_completed(graphql, each, known[0], names), refs=refs)
        elif not each.branches:
            lack = "it matches no branch yet, so only admins may create one here"
            yield SourceRule(
                each.pattern, refs, Rule(push=Allowed.ADMINS), [lack], is_stand_in=True
            )
    yield from (_translated(*each, names) for each in remaining.items())


def _completed(
    graphql: RuleQueries, shown: ClassicRule, given: Json, names: GithubNames
) -> SourceRule:
    """Adds what only GraphQL shows. A pattern with wildcards cannot have a queue."""
    queue = graphql.queue_of(shown.pattern) if shown.pattern in shown.branches else None
    force_pushers = None
    if shown.names_force_pushers:
        force_pushers = _force_pushers(graphql, shown.pattern) if names else _UNKNOWN_PEOPLE
    found = _translated(
        shown.pattern, given, names, has_queue=queue is not None, force_pushers=force_pushers
    )
    if queue:
        found = replace(found, methods=queue.methods)
    if shown.requires_deployments:
        found = _with_lack(found, "it requires successful deployments")
    return found


def _force_pushers(graphql: RuleQueries, pattern: str) -> _People:
    try:
        return parsed(graphql.force_pushers(pattern), _People)[0]
    except CommandError:
        return _UNKNOWN_PEOPLE


def _with_lack(rule: SourceRule, lack: str) -> SourceRule:
    return rule if lack in rule.lacks else replace(rule, lacks=[*rule.lacks, lack])
