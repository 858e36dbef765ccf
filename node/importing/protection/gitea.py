"""Reads the protected branches and tags of Gitea and Forgejo. Only a repository's admins may list
the rules, but every reader sees which branches are protected."""

from collections.abc import Iterator
from typing import Any

from msgspec import Struct

from node.importing.hosts.api import SourceApi
from node.importing.protection.globs import BRANCHES, TAGS, Glob
from node.importing.protection.rule import Allowed, Rule
from node.importing.protection.source_rules import (
    PEOPLE,
    SIGNATURES,
    SourceRule,
    SourceRules,
    lacking,
    stand_in,
)

Names = list[str] | None


class _Requirements(Struct):
    required_approvals: int = 0
    enable_status_check: bool = False
    status_check_contexts: Names = None

    @property
    def contexts(self) -> list[str]:
        return (self.enable_status_check and self.status_check_contexts) or []

    @property
    def statuses(self) -> frozenset[str]:
        """The contexts that are no patterns."""
        return frozenset(each for each in self.contexts if set(each).isdisjoint("*?[{"))


class _Branch(_Requirements):
    name: str = ""
    protected: bool = False


class _BranchRule(_Requirements):
    rule_name: str = ""
    branch_name: str = ""
    """The name of the rule before Gitea 1.19."""
    enable_push: bool = False
    enable_push_whitelist: bool = False
    push_whitelist_usernames: Names = None
    push_whitelist_teams: Names = None
    push_whitelist_deploy_keys: bool = False
    enable_force_push: bool = False
    enable_merge_whitelist: bool = False
    enable_approvals_whitelist: bool = False
    block_on_outdated_branch: bool = False
    block_on_official_review_requests: bool = False
    require_signed_commits: bool = False
    protected_file_patterns: str = ""


def read(api: SourceApi, repository: str) -> SourceRules:
    """``repository`` is its URL in the API. Raises ``CommandError``."""
    first = api.get(f"{repository}/branch_protections")
    if first.status in (401, 403):
        return _visible_to_readers(api, repository, first.reason)
    rules = [_for_branches(each) for each in api.items_if_any(first, _BranchRule, "rules")]
    return SourceRules([*rules, *_for_tags(api, repository)])


def _for_branches(found: _BranchRule) -> SourceRule:
    name = found.rule_name or found.branch_name
    has_list = found.enable_push and found.enable_push_whitelist
    pushers = Allowed.WRITERS if found.enable_push and not has_list else Allowed.NOBODY
    needs_request = pushers is Allowed.NOBODY or found.required_approvals > 0
    is_restricted = found.enable_merge_whitelist and pushers is Allowed.NOBODY
    rule = Rule(
        push=Allowed.ADMINS if is_restricted else Allowed.WRITERS,
        force=Allowed.ADMINS if found.enable_force_push else Allowed.NOBODY,
        statuses=found.statuses,
        strict=found.block_on_outdated_branch,
        bypass=pushers,
        approvals=found.required_approvals if needs_request else None,
        skip_review=pushers,
    )

    listed = found.push_whitelist_usernames or found.push_whitelist_teams
    names_pushers = has_list and (listed or found.push_whitelist_deploy_keys)
    names_reviewers = found.enable_approvals_whitelist and found.required_approvals
    has_patterns = not found.contexts or found.statuses != set(found.contexts)
    lacks = {
        PEOPLE: names_pushers or names_reviewers or found.enable_merge_whitelist,
        "it requires statuses by a pattern": found.enable_status_check and has_patterns,
        "it waits for all requested reviews": found.block_on_official_review_requests,
        SIGNATURES: found.require_signed_commits,
        f"it protects the files {found.protected_file_patterns}": found.protected_file_patterns,
    }
    return SourceRule(name, [Glob(BRANCHES + name)], rule, lacking(lacks))


def _for_tags(api: SourceApi, repository: str) -> Iterator[SourceRule]:
    """Gitea has this route since 1.23."""
    for each in api.items_if_any(api.get(f"{repository}/tag_protections"), dict[str, Any], "rules"):
        pattern = str(each.get("name_pattern"))
        name = f"{pattern} for tags"
        is_listed = each.get("whitelist_usernames") or each.get("whitelist_teams")
        rule = Rule(push=Allowed.ADMINS if is_listed else Allowed.NOBODY)
        if pattern.startswith("/"):
            yield SourceRule(name, [], rule, ["its pattern is a regular expression"])
        else:
            yield SourceRule(name, [Glob(TAGS + pattern)], rule, lacking({PEOPLE: is_listed}))


def _visible_to_readers(api: SourceApi, repository: str, reason: str) -> SourceRules:
    found = SourceRules(warnings=[f"rules for tags and future branches cannot be read: {reason}"])
    for each in api.items_if_any(api.get(f"{repository}/branches?limit=50"), _Branch, "branches"):
        if each.protected:
            known = Rule(statuses=each.statuses, approvals=each.required_approvals or None)
            found.rules.append(stand_in(each.name, reason, known))
    return found
