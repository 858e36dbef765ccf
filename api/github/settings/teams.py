"""GitHub's teams, implemented as groups.

Creating a team creates a group named ``ORGANIZATION-SLUG``. The group's record stores the team's
name. Group names are never reused, so a number is appended if the name has been used before.
Ordinary groups can receive grants too, so each one appears as a team of the same name in every
organization. Only a group's admins can see its members.
"""

import asyncio
from collections.abc import Iterator
from heapq import merge
from itertools import groupby
from typing import Annotated, Literal, cast

from msgspec import UNSET, Meta, Struct, UnsetType

from api.github.repositories import organization_of, owner_of, role_of, summary
from api.github.request import PREFIX, ApiRequest
from api.github.settings import by_name, fixed, records
from api.problems import problem
from node.protocol.model.ids import OwnerId, RepoId, number_of
from node.records.access import parts
from node.records.access.entries import Entries
from node.records.access.reach import Reach
from node.records.access.records import ROLES, Group, Record, Role
from node.records.access.records import Team as StoredTeam
from node.records.access.roles import granted_groups
from node.records.access.rules import (
    CLUSTER,
    RIGHTS,
    SELF,
    Right,
    every_repository,
    right_to_record,
)
from node.records.access.state import AccessState
from node.records.access.teams import (
    Team,
    as_team,
    by_slug,
    created_in,
    slug_of,
    team_of,
    with_slug,
)
from node.records.access.terms import Term
from node.service.github.teams import summary_of
from node.service.github.values import Json, timestamp

NUMBER_MAX = 1000

_FIXED = {
    "privacy": "secret",
    "notification_setting": "notifications_enabled",
    "permission": "pull",
}
_MEMBERSHIPS = {"read": "member", "write": "member", "admin": "maintainer"}


class _Settings(Struct):
    name: Annotated[str, Meta(max_length=255)] | None = None
    description: Annotated[str, Meta(max_length=1000)] | UnsetType | None = UNSET


class _NewTeam(_Settings):
    maintainers: list[str] | None = None


class _Membership(Struct):
    role: Literal["member", "maintainer"] | None = None


async def index(req: ApiRequest) -> list[Json]:
    """Lists the teams that the caller administers. For a cluster admin, this reads all groups."""
    organization = await _organization(req)
    access = req.access_state
    names = (
        access.names(Term.KIND, "group")
        if req.may(Right.ADMIN, CLUSTER)
        else access.groups_of(req.who.holder)
    )

    def administered() -> list[Team]:
        created = created_in(access, organization)
        teams = (
            as_team(access, organization, name, created) for name in names if name != organization
        )
        own = (
            team
            for team in teams
            if team and right_to_record(access, req.who, team.group) >= Right.ADMIN
        )
        return sorted(own, key=lambda team: team.slug)

    return [shown(req, team) for team in req.page_of(await asyncio.to_thread(administered))]


async def show(req: ApiRequest) -> Json:
    return await _in_detail(req, await _named(req))


async def create(req: ApiRequest) -> Json:
    asked = fixed.decode(req, _NewTeam, _FIXED)
    await req.service.access.require(req.by, Right.ADMIN, CLUSTER)
    organization = await _organization(req)
    group = await _unused_name(req, f"{organization}-{slug_of(asked.name or '')}"[:56].rstrip("."))
    members = {account.lower(): "admin" for account in asked.maintainers or ()}
    return await _save(
        req, Team(organization, group, Group()), asked.name or "", asked.description, members
    )


async def update(req: ApiRequest) -> Json:
    asked = fixed.decode(req, _Settings, _FIXED)
    team = await _named(req)
    stored = _created_here(team)
    return await _save(
        req, team, stored.name if asked.name is None else asked.name, asked.description, {}
    )


async def delete(req: ApiRequest) -> None:
    team = await _named(req)
    _created_here(team)
    await records.edit(req, None, of=team.group)


async def members(req: ApiRequest) -> list[Json]:
    wanted = req.choice("role", "all", "member", "maintainer")
    team = await _named(req)
    access = req.access_state

    def listed(after: str) -> Iterator[tuple[str, str]]:
        found = _members(access, team, after)
        return (
            (name, account)
            for name, account, role in found
            if wanted in ("all", _MEMBERSHIPS[role])
        )

    return [owner_of(req, account) for account in await by_name.page_of(req, listed)]


async def member(req: ApiRequest) -> Json:
    team = await _named(req)
    account = records.account_in_path(req)
    role = req.access_state.role_among(team.record.members, account)
    if role is None:
        raise records.not_found()
    return _membership(req, team, account, role)


async def set_member(req: ApiRequest) -> Json:
    """Adds a team member. ``maintainer`` maps to ``admin`` and ``member`` to ``read``, but an
    existing ``write`` is kept."""
    asked = fixed.decode(req, _Membership, {})
    team = await _named(req)
    account = records.account_in_path(req)

    def patch_of(group: Record | None) -> Json:
        writes = (
            isinstance(group, Group)
            and req.access_state.role_among(group.members, account) == "write"
        )
        if asked.role == "maintainer":
            return {"members": {account: "admin"}}
        return {"members": {account: "write" if writes else "read"}}

    await records.edit(req, patch_of, of=team.group)
    return _membership(req, team, account, "admin" if asked.role == "maintainer" else "read")


async def remove_member(req: ApiRequest) -> None:
    account = req.parts["account"].lower()
    team = await _named(req)
    await records.edit(req, {"members": {account: None}}, of=team.group)


async def of_repository(req: ApiRequest) -> list[Json]:
    access = req.access_state
    subject = access.lists.subject(req.register.repository)

    def groups(after: str) -> Iterator[tuple[str, str]]:
        names = merge(*(granted_groups(access, each, after) for each in access.grants_on(subject)))
        return ((name, name) for name, _ in groupby(names))

    return [
        shown(req, team, _role_in(access, subject, team.group) or "read")
        for name in await by_name.page_of(req, groups)
        for team in granted(req, [access.present_owner(name)])
    ]


async def repositories(req: ApiRequest) -> list[Json]:
    """Lists the team's repositories that the caller may read."""
    roles = await _roles(req, await _named(req))
    found = await req.service.directory.located(
        req.page_of([each for each in roles if req.may(Right.FETCH, each)])
    )
    return [summary(req, each) | role_of(RIGHTS[roles[each.repository]]) for each in found]


async def repository(req: ApiRequest) -> Json | None:
    team = await _named(req, for_grant=True)
    access = req.access_state
    role = _role_in(access, access.lists.subject(req.register.repository), team.group)
    if role is None:
        raise records.not_found()
    wants_details = ".repository" in req.request.headers.get("accept", "")
    return summary(req, req.register) | role_of(RIGHTS[role]) if wants_details else None


async def add_repository(req: ApiRequest) -> None:
    await records.grant(req, (await _named(req, for_grant=True)).group, "pull")


async def remove_repository(req: ApiRequest) -> None:
    await records.edit(req, {"grants": {(await _named(req, for_grant=True)).group: None}})


def granted(req: ApiRequest, names: list[str]) -> list[Team]:
    """Converts the groups among ``names`` to teams.
    If a group has no organization, the repository's owner is used."""
    teams = (team_of(req.access_state, name, req.name.owner_id) for name in names)
    return [team for team in teams if team]


async def groups_of(req: ApiRequest, slugs: list[str]) -> list[str]:
    """Returns the group name for each team slug.
    The slugs are looked up in the organization that owns the repository."""
    access = req.access_state
    organization = req.name.owner_id
    teams = await asyncio.to_thread(
        lambda: [by_slug(access, organization, slug.lower()) for slug in slugs]
    )
    if None in teams:
        raise fixed.invalid(
            f"Invalid teams: each entry must be the slug of a team in {req.name.owner}."
        )
    return [team.group for team in teams if team]


def shown(req: ApiRequest, team: Team, role: Role | None = None) -> Json:
    """Describes a team.
    Like the rest of the group's record, the description is visible only to the group's admins."""
    url = _url(req, team)
    stored = team.record.team
    grant = (
        {
            "permission": records.PERMISSIONS[role],
            "permissions": role_of(RIGHTS[role])["permissions"],
        }
        if role
        else {}
    )
    return {
        **_FIXED,
        **grant,
        **summary_of(team),
        "description": (stored and req.may(Right.ADMIN, team.group) and stored.about) or None,
        "url": url,
        "html_url": f"{req.site_url}/{team.group}",
        "members_url": f"{url}/members{{/member}}",
        "repositories_url": f"{url}/repos",
    }


async def _in_detail(req: ApiRequest, team: Team) -> Json:
    return shown(req, team) | {
        "members_count": _count(req.access_state, team),
        "repos_count": len(await _roles(req, team)),
        "organization": organization_of(req, team.organization),
        **dict.fromkeys(("created_at", "updated_at"), timestamp(0)),
    }


async def _save(
    req: ApiRequest, team: Team, name: str, about: str | UnsetType | None, members: Json
) -> Json:
    """Creates or changes a team's record, and returns the response."""

    def check_names(access: AccessState) -> None:
        if (with_slug(access, team.organization, slug_of(name)) or team).group != team.group:
            raise fixed.invalid(
                "Name must be unique for this org: "
                f"a team or group named {slug_of(name)} already exists."
            )
        if (
            team.record.team
            and getattr(access.record(team.group), "team", None) != team.record.team
        ):
            raise problem(
                "conflict", "The team has just been changed. Nothing was written: try again."
            )
        if team.record.team is None and team.group in access.records:
            raise problem(
                "conflict", f"Another request has just taken the name {team.group}. Try again."
            )

    if not slug_of(name) or not name.isprintable():
        raise fixed.invalid(
            "Invalid name: must be printable, and contain a Latin letter or a digit."
        )
    fields = {
        "organization": team.organization,
        "name": name,
        **({} if about is UNSET else {"about": about}),
    }
    await records.edit(
        req, {"kind": "group", "team": fields, "members": members}, check_names, of=team.group
    )
    record = req.access_state.records.get(team.group)
    if not isinstance(record, Group):
        raise problem("read-unavailable", "The team was saved, but this node cannot read it yet.")
    return await _in_detail(req, team._replace(record=record))


async def _named(req: ApiRequest, *, for_grant: bool = False) -> Team:
    """Returns the team in the URL. ``for_grant`` also finds hidden teams, because a repository's
    admin may give them roles."""
    organization = await _organization(req)
    access = req.access_state

    def find() -> Team | None:
        if "team" in req.parts:
            return by_slug(access, organization, req.parts["team"].lower())
        return as_team(
            access,
            organization,
            _by_number(access, req.parts["team_id"]),
            created_in(access, organization),
        )

    team = await asyncio.to_thread(find)
    if team and (for_grant or req.may(Right.ADMIN, team.group)):
        return team
    raise records.not_found()


async def _organization(req: ApiRequest) -> str:
    """Returns the organization that the path refers to, either by its name or by its ID."""
    # A token with too small a scope gets 403, not a misleading 404.
    await req.service.access.require(req.by, Right.ADMIN, SELF)
    access = req.access_state
    name = (
        access.present_owner(req.parts["org"].lower())
        if "org" in req.parts
        else _by_number(access, req.parts["org_id"])
    )
    if not isinstance(access.record(name), Group):
        raise records.not_found(records.NOT_A_GROUP)
    return name


def _by_number(access: AccessState, number: str) -> str:
    return next(
        (access.present_owner(found.name) for found in access.find(Term.GROUP_NUMBER, number)), ""
    )


def _created_here(team: Team) -> StoredTeam:
    """Returns the stored team.
    Refuses an ordinary group, because it may be an organization that owns repositories."""
    if team.record.team is None:
        advice = "A cluster admin can run gitquorum group rename or gitquorum group remove"
        raise fixed.invalid(
            f"Cannot change or delete {team.group}: it is a group, not a team. {advice}."
        )
    return team.record.team


async def _unused_name(req: ApiRequest, stem: str) -> OwnerId:
    """Returns an unused group name.
    Names that own repositories are skipped, or the new group would take those over."""
    for name in (stem, *(f"{stem}-{number}" for number in range(2, NUMBER_MAX))):
        if name not in req.access_state.records and not await req.service.directory.owns_any(name):
            return OwnerId(name)
    raise fixed.invalid(
        f"The group names up to {stem}-{NUMBER_MAX - 1} are taken. Choose another name."
    )


def _members(access: AccessState, team: Team, after: str = "") -> Iterator[tuple[str, str, Role]]:
    """Yields each member's stored name, present name and role, in order.
    Removed accounts are skipped."""
    for name, role in parts.after(team.record.members, after):
        account = access.present_owner(name)
        if access.user(account):
            yield name, account, role


def _count(access: AccessState, team: Team) -> int:
    """Counts the members. In a part, which is not read for this, removed accounts count too."""
    members = team.record.members
    return len(members) if isinstance(members, Entries) else sum(1 for _ in _members(access, team))


async def _roles(req: ApiRequest, team: Team) -> dict[RepoId, Role]:
    """Returns the roles that have been granted to the team, sorted by repository name."""
    access = req.access_state
    group = team.group
    owners = [
        each
        for each in access.owners_naming([group])
        if _role_in(access, every_repository(each), group)
    ]
    reach = Reach(frozenset(f"{name}/" for each in owners for name in access.names_of(each)))
    of_owners = {name async for page in req.service.directory.names("", reach) for name, _ in page}

    def roles() -> dict[RepoId, Role]:
        named = (access.names(Term.GRANTEE, each) for each in access.names_of(group))
        names = sorted(name for name in of_owners.union(*named) if "/" in name)
        granted = ((name, _role_in(access, name, group)) for name in names)
        return {RepoId(access.lists.id_of(name)): role for name, role in granted if role}

    return await asyncio.to_thread(roles)


def _role_in(access: AccessState, repository: str, group: str) -> Role | None:
    """Returns the higher of the roles that the repository and its owner grant to the group."""
    roles = (access.role_among(each, group) for each in access.grants_on(repository))
    return cast("Role | None", max(filter(None, roles), key=ROLES.index, default=None))


def _membership(req: ApiRequest, team: Team, account: str, role: str) -> Json:
    return {
        "url": f"{_url(req, team)}/memberships/{account}",
        "role": _MEMBERSHIPS[role],
        "state": "active",
    }


def _url(req: ApiRequest, team: Team) -> str:
    organization = number_of(team.organization)
    return f"{req.site_url}{PREFIX}/organizations/{organization}/team/{number_of(team.group)}"
