"""Reads GitLab's protected branches, protected tags, approval rules and push rules.

Its developers are writers here, and its maintainers are admins. GitLab lists separately who may
push and who may merge. Here, those who may merge get ``push``, and those who may push directly are
exempt from review.
"""

from collections.abc import Iterable, Sequence
from typing import ClassVar

from msgspec import Struct

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.protection import harmless_settings
from node.cli.importing.protection.fields import Fields, Json, parsed
from node.cli.importing.protection.globs import BRANCHES, TAGS, Glob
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

PAGE = "per_page=100"
_ROLES = {0: Allowed.NOBODY, 30: Allowed.WRITERS, 40: Allowed.ADMINS}
_SQUASH_OPTIONS = (None, "always", "default_off", "default_on", "never")


class _Settings(MergeSettings, frozen=True):
    merge_requests_access_level: str | None = None
    merge_method: str | None = None
    squash_option: str | None = None
    merge_trains_enabled: bool | None = None
    remove_source_branch_after_merge: bool | None = None
    approvals_before_merge: int | None = None
    """The approval rules have replaced it."""
    only_allow_merge_if_pipeline_succeeds: bool | None = None
    only_allow_merge_if_all_discussions_are_resolved: bool | None = None

    HARMLESS: ClassVar = harmless_settings.GITLAB

    @property
    def takes_pull_requests(self) -> bool:
        return self.merge_requests_access_level != "disabled"

    @property
    def is_strict(self) -> bool:
        """Whether what lands was tested on top of the branch's tip."""
        return bool(self.merge_trains_enabled) or self.merge_method in ("ff", "rebase_merge")

    @property
    def deletes_branches(self) -> bool | None:
        return self.remove_source_branch_after_merge

    @property
    def methods(self) -> Methods:
        must_squash = self.squash_option == "always"
        return methods_among(
            merge=not must_squash and self.merge_method != "ff",
            squash=self.squash_option != "never",
            rebase=not must_squash,
        )

    @property
    def lacks(self) -> list[str]:
        method = self.merge_method
        squash = self.squash_option
        return lacking(
            {
                "it requires a successful pipeline": self.only_allow_merge_if_pipeline_succeeds,
                Lack.CONVERSATIONS: self.only_allow_merge_if_all_discussions_are_resolved,
                f"it has the merge method {method}": method not in (None, "merge", "ff"),
                f"it has the squash option {squash}": squash not in _SQUASH_OPTIONS,
            }
        )


class _Access(Fields, frozen=True):
    access_level: int | None = None
    user_id: int | None = None
    group_id: int | None = None
    deploy_key_id: int | None = None
    member_role_id: int | None = None

    HARMLESS: ClassVar = {"access_level_description"}

    @property
    def role(self) -> Allowed | None:
        """``None`` for a person, a group, a key, a custom role, or the server's admins."""
        is_chosen = self.user_id or self.group_id or self.deploy_key_id or self.member_role_id
        if is_chosen or self.access_level is None:
            return None
        return _ROLES.get(self.access_level)


class _Named(Struct):
    name: str
    protected: bool = False


class _Protected(Fields, frozen=True):
    name: str
    push_access_levels: Sequence[_Access] = ()
    merge_access_levels: Sequence[_Access] = ()
    create_access_levels: Sequence[_Access] = ()
    unprotect_access_levels: Sequence[_Access] = ()
    allow_force_push: bool = False
    code_owner_approval_required: bool = False

    HARMLESS: ClassVar = {"inherited"}


class _Approvals(Fields, frozen=True):
    approvals_required: int = 0
    rule_type: str = ""
    protected_branches: Sequence[_Named] = ()
    """If it is empty, the rule applies to all branches."""

    HARMLESS: ClassVar = {
        "applies_to_all_protected_branches",
        "name",
        # These count only with a ``rule_type`` that is named.
        "contains_hidden_groups",
        "eligible_approvers",
        "groups",
        "users",
    }

    def applies_to(self, name: str) -> bool:
        names = {each.name for each in self.protected_branches}
        return self.approvals_required > 0 and (name in names or not names)


class _ApprovalSettings(Fields, frozen=True):
    HARMLESS: ClassVar = {
        # The approval rules have replaced these.
        "approvals_before_merge",
        "approver_groups",
        "approvers",
        # These always hold here, or only allow more.
        "disable_overriding_approvers_per_merge_request",
        "merge_requests_author_approval",
        "merge_requests_disable_committers_approval",
        "reset_approvals_on_push",
        "selective_code_owner_removals",
    }


class _PushRule(Fields, frozen=True):
    reject_unsigned_commits: bool | None = None

    HARMLESS: ClassVar = {"project_id"}


_CheckedApprovals = tuple[_Approvals, list[str]]


def read(api: SourceApi, project: str) -> SourceRules:
    """``project`` is its URL in the API. Raises ``CommandError``."""
    settings = settings_at(api, project)
    first = api.get(f"{project}/protected_branches?{PAGE}")
    if first.status in (401, 403):
        found = _visible_to_readers(api, project, first.reason)
    else:
        protected = list(api.items_if_any(first, Json, "protected branches"))
        found = _visible_to_maintainers(api, project, protected, parsed(settings, _Settings)[0])
    found.host = "gitlab"
    return with_settings(found, settings, _Settings)


def _visible_to_maintainers(
    api: SourceApi, project: str, protected: Sequence[Json], settings: _Settings
) -> SourceRules:
    push_rule, unknown = parsed(_optional(api, f"{project}/push_rule"), _PushRule, "push_rule.")
    found = SourceRules(
        lacks=lacking({Lack.SIGNATURES: push_rule.reject_unsigned_commits}) + unknown
    )
    if protected:
        former = _Approvals(settings.approvals_before_merge or 0, "any_approver")
        approvals = _approval_rules(api, project) or [(former, [])]
        found.rules += (_for_branches(each, approvals, settings) for each in protected)
        found.lacks += parsed(_optional(api, f"{project}/approvals"), _ApprovalSettings)[1]

    tags = api.get(f"{project}/protected_tags?{PAGE}")
    if tags.status in (401, 403):
        found.warnings.append(f"rules for tags cannot be read: {tags.reason}")
    else:
        found.rules += map(_for_tags, api.items_if_any(tags, Json, "protected tags"))
    return found


def _for_branches(
    given: Json, approvals: Sequence[_CheckedApprovals], settings: _Settings
) -> SourceRule:
    found, unknown = parsed(given, _Protected)
    applying = []
    for each, more in approvals:
        if each.applies_to(found.name):
            applying.append(each)
            unknown += more

    pushers = _allowed(found.push_access_levels)
    writers = max(pushers, _allowed(found.merge_access_levels))
    needs_request = (
        pushers < writers or found.code_owner_approval_required or settings.merge_trains_enabled
    )
    without_rules = 0 if needs_request else None
    rule = Rule(
        push=writers,
        force=min(pushers, Allowed.ADMINS) if found.allow_force_push else Allowed.NOBODY,
        strict=settings.is_strict,
        bypass=pushers,
        approvals=max((each.approvals_required for each in applying), default=without_rules),
        skip_review=pushers,
        code_owners=found.code_owner_approval_required,
    )
    names_writers = _names_people([*found.push_access_levels, *found.merge_access_levels])
    names_approvers = any(each.rule_type != "any_approver" for each in applying)
    unprotecting = [each.role for each in found.unprotect_access_levels]
    lacks = {
        Lack.PEOPLE: names_writers or names_approvers,
        "its maintainers may not remove it": unprotecting and not any(unprotecting),
    }
    return SourceRule(found.name, [_glob(BRANCHES, found.name)], rule, lacking(lacks) + unknown)


def _for_tags(given: Json) -> SourceRule:
    found, unknown = parsed(given, _Protected)
    rule = Rule(push=_allowed(found.create_access_levels))
    lacks = lacking({Lack.PEOPLE: _names_people(found.create_access_levels)})
    return SourceRule(f"{found.name} for tags", [_glob(TAGS, found.name)], rule, lacks + unknown)


def _approval_rules(api: SourceApi, project: str) -> list[_CheckedApprovals]:
    """The free editions refuse this route."""
    first = api.get(f"{project}/approval_rules?{PAGE}")
    if first.status in (401, 403):
        return []
    listed = api.items_if_any(first, Json, "approval rules")
    return [parsed(each, _Approvals, "approval_rules.") for each in listed]


def _optional(api: SourceApi, url: str) -> Json:
    """Reads settings that the free editions refuse, and that are null until they are set."""
    answer = api.get(url)
    has_fields = answer.status == 200 and answer.body.lstrip().startswith(b"{")
    return answer.decoded(Json, "a project's settings") if has_fields else {}


def _visible_to_readers(api: SourceApi, project: str, reason: str) -> SourceRules:
    branches = api.items_if_any(
        api.get(f"{project}/repository/branches?{PAGE}"), _Named, "branches"
    )
    return SourceRules(
        [stand_in(each.name, reason) for each in branches if each.protected],
        warnings=[f"rules for tags and future branches cannot be read: {reason}"],
    )


def _allowed(entries: Iterable[_Access]) -> Allowed:
    """Admins take the place of chosen people."""
    roles = (Allowed.ADMINS if each.role is None else each.role for each in entries)
    return max(roles, default=Allowed.NOBODY)


def _names_people(entries: Iterable[_Access]) -> bool:
    return any(each.role is None for each in entries)


def _glob(prefix: str, name: str) -> Glob | str:
    """GitLab's only wildcard is ``*``, and it matches slashes too."""
    return Glob(prefix + name.replace("*", "**")) if "*" in name else prefix + name
