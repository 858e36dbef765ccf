"""Reads GitLab's protected branches, protected tags and approval rules.

Its developers are writers here, and its maintainers are admins. GitLab lists separately who may
push and who may merge. Here, those who may merge get ``push``, and those who may push directly are
exempt from review.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct

from node.importing.hosts.api import SourceApi
from node.importing.hosts.hosted import HostedRepository
from node.importing.protection.globs import BRANCHES, TAGS, Glob
from node.importing.protection.rule import Allowed, Rule
from node.importing.protection.source_rules import (
    CONVERSATIONS,
    LINEAR_HISTORY,
    PEOPLE,
    SIGNATURES,
    SourceRule,
    SourceRules,
    lacking,
    stand_in,
)

PAGE = "per_page=100"
_OWNERS_FILE = "its code owners count here only in GitHub's places and syntax, so check CODEOWNERS"
_ROLES = {0: Allowed.NOBODY, 30: Allowed.WRITERS, 40: Allowed.ADMINS}


class _Access(Struct):
    access_level: int | None = None
    user_id: int | None = None
    group_id: int | None = None
    deploy_key_id: int | None = None

    @property
    def role(self) -> Allowed | None:
        """``None`` for a person, a group, a key, or the admins of the whole server."""
        if self.user_id or self.group_id or self.deploy_key_id or self.access_level is None:
            return None
        return _ROLES.get(self.access_level)


class _Named(Struct):
    name: str
    protected: bool = False


class _Protected(Struct):
    name: str
    push_access_levels: Sequence[_Access] = ()
    merge_access_levels: Sequence[_Access] = ()
    create_access_levels: Sequence[_Access] = ()
    allow_force_push: bool = False
    code_owner_approval_required: bool = False


class _Approvals(Struct):
    approvals_required: int = 0
    rule_type: str = ""
    protected_branches: Sequence[_Named] = ()
    """If it is empty, the rule applies to all branches."""

    def applies_to(self, name: str) -> bool:
        names = {each.name for each in self.protected_branches}
        return self.approvals_required > 0 and (name in names or not names)


class _PushRule(Struct):
    reject_unsigned_commits: bool | None = None


def read(api: SourceApi, project: str, hosted: HostedRepository) -> SourceRules:
    """``project`` is its URL in the API. Raises ``CommandError``."""
    first = api.get(f"{project}/protected_branches?{PAGE}")
    if first.status in (401, 403):
        return _visible_to_readers(api, project, first.reason)
    protected = list(api.items_if_any(first, _Protected, "protected branches"))
    found = SourceRules()
    if protected:
        approvals = _approval_rules(api, project)
        everywhere = _project_requirements(api, project, hosted)
        found.rules += (_for_branches(each, approvals, everywhere) for each in protected)

    tags = api.get(f"{project}/protected_tags?{PAGE}")
    if tags.status in (401, 403):
        found.warnings.append(f"rules for tags cannot be read: {tags.reason}")
    else:
        found.rules += _for_tags(api.items_if_any(tags, _Protected, "protected tags"))
    return found


def _for_branches(
    found: _Protected, approvals: Sequence[_Approvals], everywhere: Sequence[str]
) -> SourceRule:
    pushers = _allowed(found.push_access_levels)
    mergers = _allowed(found.merge_access_levels)
    entries = [*found.push_access_levels, *found.merge_access_levels]
    names_people = any(each.role is None for each in entries)
    writers = max(pushers, mergers, Allowed.ADMINS if names_people else Allowed.NOBODY)
    applying = [each for each in approvals if each.applies_to(found.name)]
    without_rules = 0 if pushers < writers or found.code_owner_approval_required else None
    rule = Rule(
        push=writers,
        force=Allowed.ADMINS if found.allow_force_push else Allowed.NOBODY,
        approvals=max((each.approvals_required for each in applying), default=without_rules),
        skip_review=pushers,
        code_owners=found.code_owner_approval_required,
    )
    lacks = {
        PEOPLE: names_people or any(each.rule_type != "any_approver" for each in applying),
        _OWNERS_FILE: found.code_owner_approval_required,
    }
    refs = [_glob(BRANCHES, found.name)]
    return SourceRule(found.name, refs, rule, [*lacking(lacks), *everywhere])


def _for_tags(protected: Iterable[_Protected]) -> Iterator[SourceRule]:
    for each in protected:
        names_people = any(entry.role is None for entry in each.create_access_levels)
        creators = _allowed(each.create_access_levels)
        rule = Rule(push=max(creators, Allowed.ADMINS) if names_people else creators)
        lacks = lacking({PEOPLE: names_people})
        yield SourceRule(f"{each.name} for tags", [_glob(TAGS, each.name)], rule, lacks)


def _approval_rules(api: SourceApi, project: str) -> list[_Approvals]:
    """The free editions refuse this route."""
    first = api.get(f"{project}/approval_rules?{PAGE}")
    if first.status in (401, 403):
        return []
    return list(api.items_if_any(first, _Approvals, "approval rules"))


def _project_requirements(api: SourceApi, project: str, hosted: HostedRepository) -> list[str]:
    answer = api.get(f"{project}/push_rule")
    has_rule = answer.status == 200 and answer.body.lstrip().startswith(b"{")
    push_rule = answer.decoded(_PushRule, "a push rule") if has_rule else _PushRule()
    return lacking(
        {
            "it requires a successful pipeline": hosted.only_allow_merge_if_pipeline_succeeds,
            CONVERSATIONS: hosted.only_allow_merge_if_all_discussions_are_resolved,
            LINEAR_HISTORY: hosted.merge_method == "ff",
            SIGNATURES: push_rule.reject_unsigned_commits,
        }
    )


def _visible_to_readers(api: SourceApi, project: str, reason: str) -> SourceRules:
    branches = api.items_if_any(
        api.get(f"{project}/repository/branches?{PAGE}"), _Named, "branches"
    )
    return SourceRules(
        [stand_in(each.name, reason) for each in branches if each.protected],
        warnings=[f"rules for tags and future branches cannot be read: {reason}"],
    )


def _allowed(entries: Iterable[_Access]) -> Allowed:
    return max((each.role or Allowed.NOBODY for each in entries), default=Allowed.NOBODY)


def _glob(prefix: str, name: str) -> Glob | str:
    """GitLab's only wildcard is ``*``, and it matches slashes too."""
    return Glob(prefix + name.replace("*", "**")) if "*" in name else prefix + name
