"""Teams, which are groups.

A team that is created here is a group named ``ORGANIZATION-SLUG``, whose record also stores the team's name. The group's name
gets a number if it is taken, because the name of a removed group is never reused. Every other group appears in every
organization as a team of the same name, because any group can receive a grant. Only a group's admins can see its members.
"""

import asyncio
import re
from typing import Annotated, Literal, NamedTuple

from msgspec import UNSET, Meta, Struct, UnsetType
from starlette.responses import Response

from api.github.repositories import organization_of, owner_of, summary
from api.github.request import PREFIX, ApiRequest
from api.github.settings import fixed, records
from api.problems import problem
from node.access.records import Group, RepositoryRecord, Role
from node.access.rules import CLUSTER, RIGHTS, SELF, Right
from node.access.snapshot import Snapshot
from node.hooks.github import number_of
from node.protocol.model.ids import OwnerId, RepoId
from node.workers.objects.shapes import Json, timestamp

NUMBER_MAX = 1000

_FIXED = {"privacy": "secret", "notification_setting": "notifications_enabled", "permission": "pull"}


class Team(NamedTuple):
    organization: str
    group: OwnerId
    record: Group

    @property
    def slug(self) -> str:
        return _slug(self.record.team.name) if self.record.team else self.group


class _Settings(Struct):
    name: Annotated[str, Meta(max_length=255)] | None = None
    description: Annotated[str, Meta(max_length=1000)] | UnsetType | None = UNSET


class _NewTeam(_Settings):
    maintainers: list[str] | None = None


class _Membership(Struct):
    role: Literal["member", "maintainer"] | None = None


class _Grant(Struct):
    permission: str | None = None


async def index(req: ApiRequest) -> Response:
    organization, teams = await _in_organization(req)
    visible = [team for team in teams if team.group != organization and req.may(Right.ADMIN, team.group)]
    return req.answer([shown(req, team) for team in records.page(req, visible)])


async def show(req: ApiRequest) -> Response:
    return await _answer(req, await _named(req))


async def create(req: ApiRequest) -> Response:
    def check_free(access: Snapshot) -> None:
        _check_slug(access, organization, asked.name or "", group)
        if group in access.records:
            raise problem("conflict", f"Another request has just taken the name {group}. Try again.")

    asked = fixed.decode(req, _NewTeam, _FIXED)
    await req.service.access.require(req.by, Right.ADMIN, CLUSTER)
    fixed.require_access_control(req)
    organization, _ = await _in_organization(req)
    group = await _unused_name(req, f"{organization}-{_slug(asked.name or '')}"[:56].rstrip("."))
    team = {"organization": organization, "name": asked.name, "about": asked.description or ""}
    members = {account.lower(): "admin" for account in asked.maintainers or ()}
    access = await records.edit(req, group, {"kind": "group", "team": team, "members": members}, check_free)
    return await _answer(req, _reread(access, organization, group), 201)


async def update(req: ApiRequest) -> Response:
    asked, team = fixed.decode(req, _Settings, _FIXED), _created_here(await _named(req))
    patch = {} if asked.description is UNSET else {"about": asked.description}
    name = team.slug if asked.name is None else asked.name
    patch |= {} if asked.name is None else {"name": name}
    access = await records.edit(
        req, team.group, {"team": patch}, lambda now: _check_slug(now, team.organization, name, team.group)
    )
    return await _answer(req, _reread(access, team.organization, team.group))


async def delete(req: ApiRequest) -> Response:
    await records.edit(req, _created_here(await _named(req)).group, None)
    return req.answer(None, 204)


# ---------------------------------------------------------------- members


async def members(req: ApiRequest) -> Response:
    wanted, team = req.choice("role", "all", "member", "maintainer"), await _named(req)
    accounts = [account for account, role in _members(req, team).items() if wanted in ("all", _membership(role))]
    return req.answer([owner_of(req, account) for account in records.page(req, accounts)])


async def member(req: ApiRequest) -> Response:
    team, account = await _named(req), req.parts["account"].lower()
    if (role := _members(req, team).get(account)) is None:
        raise records.not_found()
    return _membership_answer(req, team, account, role)


async def set_member(req: ApiRequest) -> Response:
    """A maintainer is an admin of the group. A member gets the role ``read``, but keeps the role ``write``."""
    asked, team = fixed.decode(req, _Membership, {}), await _named(req)
    account = records.account_in_path(req, req.service.access.snapshot)
    role: Role = "admin" if asked.role == "maintainer" else "write" if team.record.members.get(account) == "write" else "read"
    await records.edit(req, team.group, {"members": {account: role}})
    return _membership_answer(req, team, account, role)


async def remove_member(req: ApiRequest) -> Response:
    await records.edit(req, (await _named(req)).group, {"members": {req.parts["account"].lower(): None}})
    return req.answer(None, 204)


# ---------------------------------------------------------------- repositories


async def of_repository(req: ApiRequest) -> Response:
    access = await records.current(req)
    grants = req.settings(req.register).grants
    teams = granted(req, access, sorted(grants))
    return req.answer([shown(req, team, grants[team.group]) for team in records.page(req, teams)])


async def repositories(req: ApiRequest) -> Response:
    """Lists the team's repositories that the caller may read."""
    team, access = await _named(req), req.service.access.snapshot
    roles = {RepoId(access.lists.id_of(name)): access.named(name).grants[team.group] for name in await _repositories(req, team)}
    found = await req.service.directory.located(records.page(req, [each for each in roles if req.may(Right.FETCH, each)]))
    return req.answer([summary(req, each) | records.permissions(RIGHTS[roles[each.repository]]) for each in found])


async def repository(req: ApiRequest) -> Response:
    team = await _named(req, for_grant=True)
    if (role := req.settings(req.register).grants.get(team.group)) is None:
        raise records.not_found()
    if ".repository" not in req.request.headers.get("accept", ""):
        return req.answer(None, 204)
    return req.answer(summary(req, req.register) | records.permissions(RIGHTS[role]))


async def add_repository(req: ApiRequest) -> Response:
    role = records.role_of(fixed.decode(req, _Grant, {}).permission or "pull")
    await records.edit_repository(req, {"grants": {(await _named(req, for_grant=True)).group: role}})
    return req.answer(None, 204)


async def remove_repository(req: ApiRequest) -> Response:
    await records.edit_repository(req, {"grants": {(await _named(req, for_grant=True)).group: None}})
    return req.answer(None, 204)


# ---------------------------------------------------------------- finding and showing teams


def granted(req: ApiRequest, access: Snapshot, names: list[str]) -> list[Team]:
    """Returns the groups among these names, as teams of the repository's owner unless they have another organization."""
    groups = ((name, record) for name in names if isinstance(record := access.records.get(name), Group))
    return [
        Team(record.team.organization if record.team else req.name.owner_id, OwnerId(name), record) for name, record in groups
    ]


async def groups_of(req: ApiRequest, slugs: list[str]) -> list[str]:
    """Returns the groups of these teams of the repository's owner."""
    teams = await asyncio.to_thread(_teams, req.service.access.snapshot, req.name.owner_id)
    groups = {team.slug: team.group for team in teams}
    if any(slug.lower() not in groups for slug in slugs):
        raise fixed.invalid(f"Invalid teams: each must be the slug of a team of {req.name.owner}.")
    return [groups[slug.lower()] for slug in slugs]


def shown(req: ApiRequest, team: Team, role: Role | None = None) -> Json:
    url, stored = _url(req, team), team.record.team
    return {
        **_FIXED,
        **(
            {"permission": records.PERMISSIONS[role], "permissions": records.permissions(RIGHTS[role])["permissions"]}
            if role
            else {}
        ),
        "id": number_of(team.group),
        "node_id": f"T_{number_of(team.group)}",
        "type": "organization",
        "name": stored.name if stored else team.group,
        "slug": team.slug,
        "description": (stored and stored.about) or None,
        "parent": None,
        "url": url,
        "html_url": f"{req.site_url}/{team.group}",
        "members_url": f"{url}/members{{/member}}",
        "repositories_url": f"{url}/repos",
    }


async def _answer(req: ApiRequest, team: Team, status: int = 200) -> Response:
    details = {
        "members_count": len(_members(req, team)),
        "repos_count": len(await _repositories(req, team)),
        "organization": organization_of(req, team.organization),
        **dict.fromkeys(("created_at", "updated_at"), timestamp(0)),
    }
    return req.answer(shown(req, team) | details, status)


async def _named(req: ApiRequest, *, for_grant: bool = False) -> Team:
    """Returns the team in the path. The admin of a repository may grant a role to a team without being able to see it."""
    for team in (await _in_organization(req))[1]:
        matches = (
            team.slug == req.parts["team"].lower() if "team" in req.parts else str(number_of(team.group)) == req.parts["id"]
        )
        if matches and (for_grant or req.may(Right.ADMIN, team.group)):
            return team
    raise records.not_found()


async def _in_organization(req: ApiRequest) -> tuple[str, list[Team]]:
    """Returns the organization that the path gives by name or by ID, with all of its teams."""

    def find() -> tuple[str, list[Team]]:
        groups = (name for name, record in access.records.items() if isinstance(record, Group))
        for name in groups:
            if name == req.parts.get("org", "").lower() or str(number_of(name)) == req.parts.get("org_id"):
                return name, _teams(access, name)
        raise records.not_found("Not Found: an organization with teams must be a group; see gitquorum group add.")

    access = await records.current(req)
    await req.service.access.require(req.by, Right.ADMIN, SELF)  # a limited token must get 403, and not a misleading 404
    return await asyncio.to_thread(find)


def _teams(access: Snapshot, organization: str) -> list[Team]:
    """Returns the teams by slug. A team of the organization hides a later group whose name equals the team's slug."""
    groups = [Team(organization, OwnerId(name), record) for name, record in access.records.items() if isinstance(record, Group)]
    teams = {team.slug: team for team in groups if team.record.team is None}
    teams |= {team.slug: team for team in groups if team.record.team and team.record.team.organization == organization}
    return [teams[slug] for slug in sorted(teams)]


def _reread(access: Snapshot, organization: str, group: str) -> Team:
    if not isinstance(record := access.records.get(group), Group):
        raise problem("read-unavailable", "The team was saved, but this node cannot read it yet.")
    return Team(organization, OwnerId(group), record)


def _created_here(team: Team) -> Team:
    """Refuses groups that were not created as teams, because such a group may be an organization that owns repositories."""
    if team.record.team is None:
        raise fixed.invalid(f"Cannot change or delete {team.group}: it is a group, and not a team. Use gitquorum group.")
    return team


async def _unused_name(req: ApiRequest, stem: str) -> str:
    """Returns a name that has no record and owns no repositories, because the new group would become their owner."""
    for name in (stem, *(f"{stem}-{number}" for number in range(2, NUMBER_MAX))):
        used = name in req.service.access.snapshot.records
        if not used and not [page async for page in req.service.directory.ids(f"{name}/") if page]:
            return name
    raise fixed.invalid(f"Too many groups have been named after {stem}. Choose another name.")


def _check_slug(access: Snapshot, organization: str, name: str, group: str) -> None:
    if not _slug(name) or not name.isprintable():
        raise fixed.invalid("Invalid name: must be printable, and contain a Latin letter or a digit.")
    if any(team.slug == _slug(name) and team.group != group for team in _teams(access, organization)):
        raise fixed.invalid(f"Name must be unique for this org: a team or group named {_slug(name)} already exists.")


def _slug(name: str) -> str:
    return re.sub(r"[^a-z0-9_]+", "-", name.lower()).strip("-")


def _members(req: ApiRequest, team: Team) -> dict[str, Role]:
    """Returns the members in order, without removed accounts."""
    return {name: role for name, role in sorted(team.record.members.items()) if req.service.access.snapshot.user(name)}


async def _repositories(req: ApiRequest, team: Team) -> list[str]:
    found = req.service.access.snapshot.records.items()
    names = (name for name, record in found if isinstance(record, RepositoryRecord) and team.group in record.grants)
    return await asyncio.to_thread(sorted, names)


def _membership(role: Role) -> str:
    return "maintainer" if role == "admin" else "member"


def _membership_answer(req: ApiRequest, team: Team, account: str, role: Role) -> Response:
    return req.answer({"url": f"{_url(req, team)}/memberships/{account}", "role": _membership(role), "state": "active"})


def _url(req: ApiRequest, team: Team) -> str:
    return f"{req.site_url}{PREFIX}/organizations/{number_of(team.organization)}/team/{number_of(team.group)}"
