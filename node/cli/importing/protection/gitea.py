"""Reads the protected branches and tags of Gitea and Forgejo. Only a repository's admins may list
the rules, but every reader sees which branches are protected."""

from collections.abc import Iterator
from typing import ClassVar

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.protection import harmless_settings
from node.cli.importing.protection.fields import Fields, Json, parsed
from node.cli.importing.protection.globs import BRANCHES, TAGS, Glob
from node.cli.importing.protection.merge_queue import MergeQueue
from node.cli.importing.protection.merge_settings import (
    MergeSettings,
    methods_among,
    settings_at,
    with_settings,
)
from node.cli.importing.protection.rule import Allowed, Rule
from node.cli.importing.protection.source_rules import (
    ALL_METHODS,
    PEOPLE,
    SIGNATURES,
    Methods,
    SourceRule,
    SourceRules,
    lacking,
    stand_in,
)

Names = list[str] | None

_WILDCARDS = frozenset("*?[]{}\\")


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
        # These count only with ``enable_approvals_whitelist``, which is named.
        "approvals_whitelist_teams",
        "approvals_whitelist_username",
    }

    @property
    def pushers(self) -> Allowed:
        if not self.enable_push:
            return Allowed.NOBODY
        people = self.push_whitelist_usernames or self.push_whitelist_teams
        return _listed(self.enable_push_whitelist, people or self.push_whitelist_deploy_keys)

    @property
    def mergers(self) -> Allowed:
        people = self.merge_whitelist_usernames or self.merge_whitelist_teams
        return _listed(self.enable_merge_whitelist, people)

    @property
    def rewriters(self) -> Allowed:
        """Those who may both force-push and delete, which is one right here."""
        if not (self.enable_force_push and self.enable_deletion):
            return Allowed.NOBODY
        people = self.force_push_allowlist_usernames or self.force_push_allowlist_teams
        forcing = people or self.force_push_allowlist_deploy_keys
        deleting = self.deletion_allowlist_usernames or self.deletion_allowlist_teams
        return min(
            self.pushers,
            _listed(self.enable_force_push_allowlist, forcing),
            _listed(self.enable_deletion_allowlist, deleting),
        )


class _TagRule(Fields, frozen=True):
    name_pattern: str
    whitelist_usernames: Names = None
    whitelist_teams: Names = None


def read(api: SourceApi, repository: str) -> SourceRules:
    """``repository`` is its URL in the API. Raises ``CommandError``."""
    first = api.get(f"{repository}/branch_protections")
    if first.status in (401, 403):
        found = _visible_to_readers(api, repository, first.reason)
    else:
        found = SourceRules(list(map(_for_branches, api.items_if_any(first, Json, "rules"))))
        found.rules += _for_tags(api, repository)
    found.host = "gitea"
    return with_settings(found, settings_at(api, repository), _Settings)


def _for_branches(given: Json) -> SourceRule:
    found, unknown = parsed(given, _BranchRule)
    pushers = found.pushers
    needs_request = (
        pushers < found.mergers
        or found.required_approvals > 0
        or found.block_on_codeowner_reviews
        or found.require_merge_queue
    )
    rule = Rule(
        push=max(pushers, found.mergers),
        force=found.rewriters,
        statuses=found.statuses,
        strict=found.block_on_outdated_branch or found.require_merge_queue,
        bypass=pushers,
        approvals=found.required_approvals if needs_request else None,
        skip_review=pushers,
        code_owners=found.block_on_codeowner_reviews,
    )

    names_writers = Allowed.ADMINS in (pushers, found.mergers, found.rewriters)
    names_reviewers = found.enable_approvals_whitelist and found.required_approvals
    has_patterns = not found.contexts or found.statuses != set(found.contexts)
    lacks = {
        PEOPLE: names_writers or names_reviewers,
        "it requires statuses by a pattern": found.enable_status_check and has_patterns,
        "it waits for all requested reviews": found.block_on_official_review_requests,
        SIGNATURES: found.require_signed_commits,
        f"it protects the files {found.protected_file_patterns}": found.protected_file_patterns,
    }
    name = found.rule_name or found.branch_name
    glob = Glob(BRANCHES + name, ignores_case=_WILDCARDS.isdisjoint(name))
    queue = found.merge_queue if found.require_merge_queue else None
    methods = queue.methods if queue else ALL_METHODS
    return SourceRule(name, [glob], rule, lacking(lacks) + unknown, methods=methods)


def _for_tags(api: SourceApi, repository: str) -> Iterator[SourceRule]:
    """Gitea has this route since 1.23. In a pattern of tags, ``*`` matches slashes too."""
    for each in api.items_if_any(api.get(f"{repository}/tag_protections"), Json, "rules"):
        found, unknown = parsed(each, _TagRule)
        pattern = found.name_pattern
        name = f"{pattern} for tags"
        is_listed = found.whitelist_usernames or found.whitelist_teams
        rule = Rule(push=Allowed.ADMINS if is_listed else Allowed.NOBODY)
        if pattern.startswith("/"):
            yield SourceRule(name, [], rule, ["its pattern is a regular expression", *unknown])
        else:
            glob = Glob(TAGS + pattern.replace("*", "**"))
            yield SourceRule(name, [glob], rule, lacking({PEOPLE: is_listed}) + unknown)


def _listed(has_list: bool, entries: object) -> Allowed:
    """Admins take the place of the people in a list."""
    if not has_list:
        return Allowed.WRITERS
    return Allowed.ADMINS if entries else Allowed.NOBODY


def _visible_to_readers(api: SourceApi, repository: str, reason: str) -> SourceRules:
    found = SourceRules(warnings=[f"rules for tags and future branches cannot be read: {reason}"])
    for each in api.items_if_any(api.get(f"{repository}/branches?limit=50"), _Branch, "branches"):
        if each.protected:
            known = Rule(statuses=each.statuses, approvals=each.required_approvals or None)
            found.rules.append(stand_in(each.name, reason, known))
    return found
