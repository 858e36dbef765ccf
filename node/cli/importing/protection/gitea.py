"""Reads the protected branches and tags of Gitea and Forgejo. Only a repository's admins may list
the rules, but every reader sees which branches are protected."""

from collections.abc import Iterator
from typing import ClassVar, NamedTuple

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.people.directory import NOBODY, Directory
from node.cli.importing.protection import harmless_settings
from node.cli.importing.protection.fields import Fields, Json, parsed
from node.cli.importing.protection.gitea_names import GiteaNames
from node.cli.importing.protection.globs import BRANCHES, TAGS, Glob
from node.cli.importing.protection.merge_queue import MergeQueue
from node.cli.importing.protection.merge_settings import (
    MergeSettings,
    methods_among,
    settings_at,
    with_settings,
)
from node.cli.importing.protection.rule import Allowed, Rule, common, either
from node.cli.importing.protection.source_rules import (
    ALL_METHODS,
    Lack,
    Methods,
    SourceRule,
    SourceRules,
    lacking,
    stand_in,
)

Names = list[str] | None

_WILDCARDS = frozenset("*?[]{}\\")


class _Listed(NamedTuple):
    """The roles, accounts and groups that may do something."""

    names: frozenset[str]
    is_stand_in: bool = False
    """Whether a role takes the place of people who have no account here."""

    def __and__(self, other: _Listed) -> _Listed:
        names = common(self.names, other.names)
        return _Listed(names, bool(names) and (self.is_stand_in or other.is_stand_in))


_NOBODY = _Listed(frozenset())
_WRITERS = _Listed(frozenset(Allowed.WRITERS.roles))
_UNKNOWN = _Listed(frozenset(Allowed.ADMINS.roles), is_stand_in=True)


class _Settings(MergeSettings, frozen=True):
    allow_merge_commits: bool | None = None
    allow_squash_merge: bool | None = None
    allow_rebase: bool | None = None
    default_delete_branch_after_merge: bool | None = None

    HARMLESS: ClassVar = harmless_settings.GITEA

    @property
    def deletes_branches(self) -> bool | None:
        return self.default_delete_branch_after_merge

    @property
    def methods(self) -> Methods:
        return methods_among(
            merge=self.allow_merge_commits, squash=self.allow_squash_merge, rebase=self.allow_rebase
        )


class _Requirements(Fields, frozen=True):
    required_approvals: int = 0
    enable_status_check: bool = False
    status_check_contexts: Names = None

    @property
    def contexts(self) -> list[str]:
        return (self.enable_status_check and self.status_check_contexts) or []

    @property
    def statuses(self) -> frozenset[str]:
        """The contexts that are no patterns."""
        return frozenset(filter(_WILDCARDS.isdisjoint, self.contexts))


class _Branch(_Requirements, frozen=True):
    name: str = ""
    protected: bool = False


class _BranchRule(_Requirements, frozen=True):
    rule_name: str = ""
    branch_name: str = ""
    """The name of the rule before Gitea 1.19."""
    enable_push: bool = False
    enable_push_whitelist: bool = False
    push_whitelist_usernames: Names = None
    push_whitelist_teams: Names = None
    push_whitelist_deploy_keys: bool = False
    enable_force_push: bool = False
    enable_force_push_allowlist: bool = False
    force_push_allowlist_usernames: Names = None
    force_push_allowlist_teams: Names = None
    force_push_allowlist_deploy_keys: bool = False
    enable_deletion: bool = False
    enable_deletion_allowlist: bool = False
    deletion_allowlist_usernames: Names = None
    deletion_allowlist_teams: Names = None
    enable_merge_whitelist: bool = False
    merge_whitelist_usernames: Names = None
    merge_whitelist_teams: Names = None
    enable_approvals_whitelist: bool = False
    approvals_whitelist_username: Names = None
    approvals_whitelist_teams: Names = None
    block_on_codeowner_reviews: bool = False
    block_on_outdated_branch: bool = False
    block_on_official_review_requests: bool = False
    require_merge_queue: bool = False
    merge_queue: MergeQueue | None = None
    require_signed_commits: bool = False
    protected_file_patterns: str = ""

    HARMLESS: ClassVar = {
        # Here, all rules that match apply.
        "priority",
        # These always hold here.
        "apply_to_admins",
        "block_admin_merge_override",
        "block_on_rejected_reviews",
        "dismiss_stale_approvals",
        "ignore_stale_approvals",
        # These only allow more.
        "bypass_allowlist_teams",
        "bypass_allowlist_usernames",
        "enable_bypass_allowlist",
        "unprotected_file_patterns",
    }

    def pushers(self, names: GiteaNames) -> _Listed:
        if not self.enable_push:
            return _NOBODY
        if not self.enable_push_whitelist:
            return _WRITERS
        people = self.push_whitelist_usernames, self.push_whitelist_teams
        return _listed(names, *people, keys=self.push_whitelist_deploy_keys)

    def mergers(self, names: GiteaNames) -> _Listed:
        if not self.enable_merge_whitelist:
            return _WRITERS
        return _listed(names, self.merge_whitelist_usernames, self.merge_whitelist_teams)

    def rewriters(self, names: GiteaNames) -> _Listed:
        """Those who may both force-push and delete, which is one right here."""
        if not (self.enable_force_push and self.enable_deletion):
            return _NOBODY
        found = self.pushers(names)
        if self.enable_force_push_allowlist:
            people = self.force_push_allowlist_usernames, self.force_push_allowlist_teams
            found &= _listed(names, *people, keys=self.force_push_allowlist_deploy_keys)
        if self.enable_deletion_allowlist:
            people = self.deletion_allowlist_usernames, self.deletion_allowlist_teams
            found &= _listed(names, *people)
        return found

    def approvers(self, names: GiteaNames) -> _Listed:
        """Every writer takes the place of people who have no account here."""
        if not (self.enable_approvals_whitelist and self.required_approvals):
            return _WRITERS
        people = self.approvals_whitelist_username, self.approvals_whitelist_teams
        found = _listed(names, *people)
        return found if names and not found.is_stand_in else _WRITERS._replace(is_stand_in=True)


class _TagRule(Fields, frozen=True):
    name_pattern: str
    whitelist_usernames: Names = None
    whitelist_teams: Names = None


def read(api: SourceApi, repository: str, directory: Directory = NOBODY) -> SourceRules:
    """``repository`` is its URL in the API. Raises ``CommandError``."""
    first = api.get(f"{repository}/branch_protections")
    if first.status in (401, 403):
        found = _visible_to_readers(api, repository, first.reason)
    else:
        names = GiteaNames(api, repository, directory)
        listed = api.items_if_any(first, Json, "rules")
        found = SourceRules([_for_branches(each, names) for each in listed])
        found.rules += _for_tags(api, repository, names)
    found.host = "gitea"
    return with_settings(found, settings_at(api, repository), _Settings)


def _for_branches(given: Json, names: GiteaNames) -> SourceRule:
    found, unknown = parsed(given, _BranchRule)
    pushers = found.pushers(names)
    mergers = found.mergers(names)
    rewriters = found.rewriters(names)
    approvers = found.approvers(names)
    writers = either(pushers.names, mergers.names)
    needs_request = (
        writers != pushers.names
        or found.required_approvals > 0
        or found.block_on_codeowner_reviews
        or found.require_merge_queue
    )
    rule = Rule(
        statuses=found.statuses,
        strict=found.block_on_outdated_branch or found.require_merge_queue,
        approvals=found.required_approvals if needs_request else None,
        code_owners=found.block_on_codeowner_reviews,
    ).naming(
        push=writers,
        force=rewriters.names,
        bypass=pushers.names,
        skip_review=pushers.names,
        approvers=approvers.names,
    )

    lists_keys = (
        found.enable_push and found.enable_push_whitelist and found.push_whitelist_deploy_keys
    )
    has_patterns = not found.contexts or found.statuses != set(found.contexts)
    lacks = {
        Lack.PEOPLE: any(each.is_stand_in for each in (pushers, mergers, rewriters, approvers)),
        Lack.DEPLOY_KEYS: names and lists_keys and names.has_writing_keys,
        "it requires statuses by a pattern": found.enable_status_check and has_patterns,
        "it waits for all requested reviews": found.block_on_official_review_requests,
        Lack.SIGNATURES: found.require_signed_commits,
        f"it protects the files {found.protected_file_patterns}": found.protected_file_patterns,
    }
    name = found.rule_name or found.branch_name
    glob = Glob(BRANCHES + name, ignores_case=_WILDCARDS.isdisjoint(name))
    queue = found.merge_queue if found.require_merge_queue else None
    methods = queue.methods if queue else ALL_METHODS
    return SourceRule(name, [glob], rule, lacking(lacks) + unknown, methods=methods)


def _for_tags(api: SourceApi, repository: str, names: GiteaNames) -> Iterator[SourceRule]:
    """Gitea has this route since 1.23. In a pattern of tags, ``*`` matches slashes too."""
    for each in api.items_if_any(api.get(f"{repository}/tag_protections"), Json, "rules"):
        found, unknown = parsed(each, _TagRule)
        pattern = found.name_pattern
        name = f"{pattern} for tags"
        pushers = _listed(names, found.whitelist_usernames, found.whitelist_teams)
        rule = Rule().naming(push=pushers.names)
        if pattern.startswith("/"):
            yield SourceRule(name, [], rule, ["its pattern is a regular expression", *unknown])
        else:
            glob = Glob(TAGS + pattern.replace("*", "**"))
            yield SourceRule(
                name, [glob], rule, lacking({Lack.PEOPLE: pushers.is_stand_in}) + unknown
            )


def _listed(names: GiteaNames, logins: Names, teams: Names, *, keys: bool = False) -> _Listed:
    """Admins take the place of a list's people if none of them has an account here."""
    if not names:
        return _UNKNOWN if logins or teams or keys else _NOBODY
    if not (logins or teams):
        return _NOBODY
    found = names.of(logins, teams)
    return _Listed(found) if found else _UNKNOWN


def _visible_to_readers(api: SourceApi, repository: str, reason: str) -> SourceRules:
    found = SourceRules(warnings=[f"rules for tags and future branches cannot be read: {reason}"])
    for each in api.items_if_any(api.get(f"{repository}/branches?limit=50"), _Branch, "branches"):
        if each.protected:
            known = Rule(statuses=each.statuses, approvals=each.required_approvals or None)
            found.rules.append(stand_in(each.name, reason, known))
    return found
