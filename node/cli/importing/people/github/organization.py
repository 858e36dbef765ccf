"""Reads an organization's members and teams, and the roles that they have in all repositories."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from urllib.parse import quote

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import TOKEN_VARIABLE, SourceApi
from node.cli.importing.people.github import answers
from node.cli.importing.people.github.answers import ROLE_HERE, Account, highest, listed
from node.cli.importing.people.roster import Team, everybody_id
from node.records.access.records import Role


@dataclass(slots=True)
class Organization:
    """A user counts as an organization without members, who is the admin of each repository."""

    logins: dict[int, str] = field(default_factory=dict)
    members: dict[int, Role] = field(default_factory=dict)
    """As in ``Roster``."""
    admins: set[int] = field(default_factory=set)
    """Those who administer all repositories without being owners. They get a grant in each."""
    teams: dict[int, Team] = field(default_factory=dict)
    everybody: int | None = None
    """The ID of the team that stands for all members."""
    parents: dict[int, int] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    def inherited(self, roles: Mapping[int, Role]) -> dict[int, Role]:
        """Takes roles by team, and passes them on to the child teams."""
        found = {team: highest(*map(roles.get, self._lineage(team))) for team in self.teams}
        return {team: role for team, role in found.items() if role}

    def role_of(self, person: int, team_roles: Mapping[int, Role]) -> Role | None:
        """Returns the role in a repository that does not come from a grant to the person."""
        teams = [each for each in self.teams.values() if person in each.members]
        roles = [role for each in teams for role in (each.role_everywhere, team_roles.get(each.id))]
        return highest(self.members.get(person), *roles)

    def _lineage(self, team: int) -> list[int]:
        found = [team]
        while (parent := self.parents.get(found[-1])) and parent not in found:
            found.append(parent)
        return found


def read(
    api: SourceApi, url: str, settings: answers.Organization, caller_id: int | None
) -> Organization:
    """``url`` is the organization's in the API. To anybody but an owner, GitHub shows shorter lists
    without saying so."""
    owners = {each.id for each in listed(api, f"{url}/members?role=admin", Account, "owners")}
    is_owner = caller_id is None or caller_id in owners
    if settings.default_repository_permission is None or not is_owner:
        raise CommandError(
            "GitHub hides some of the organization's people and settings from this token; "
            f"put an owner's token into {TOKEN_VARIABLE}, with the scopes repo and admin:org, "
            "or with read access to the organization's members and administration"
        )
    members = listed(api, f"{url}/members", Account, "members")
    found = Organization({each.id: each.login for each in members})
    _read_teams(api, url, found)
    slugs = {each.slug for each in found.teams.values()}
    found.everybody = everybody_id(settings.id)
    found.teams[found.everybody] = _everybody(members, settings, slugs)

    people: dict[int, Role] = {}
    teams: dict[int, Role] = {}
    for role_url, role in _repository_roles(api, url, found.warnings):
        _raise_to(role, people, listed(api, f"{role_url}/users", answers.RoleHolder, "members"))
        _raise_to(role, teams, listed(api, f"{role_url}/teams", answers.RoleHolder, "teams"))
    for team, role in found.inherited(teams).items():
        found.teams[team] = replace(found.teams[team], role_everywhere=role)
    found.admins = {each for each, role in people.items() if role == "admin"} - owners
    found.members = {each: "write" if role == "admin" else role for each, role in people.items()}
    for each in owners:
        found.members[each] = "admin"
    return found


def _everybody(members: list[Account], settings: answers.Organization, slugs: set[str]) -> Team:
    slug = "everybody"
    while slug in slugs:
        slug += "-else"
    return Team(
        everybody_id(settings.id),
        slug,
        {each.id: "read" for each in members},
        "All members of the organization",
        role_everywhere=ROLE_HERE.get(settings.default_repository_permission or ""),
        may_create=settings.lets_members_create,
        remarks=["stands for all members"],
    )


def _read_teams(api: SourceApi, url: str, found: Organization) -> None:
    """GitHub lists the members of child teams too. Their maintainers do not manage the parent."""
    teams = listed(api, f"{url}/teams", answers.Team, "teams")
    found.parents = {each.id: each.parent.id for each in teams if each.parent}
    urls = {each.id: f"{url}/teams/{quote(each.slug, safe=':')}/members" for each in teams}
    maintainers = {
        team: listed(api, f"{members}?role=maintainer", Account, "maintainers")
        for team, members in urls.items()
    }
    for team in teams:
        children = (child for child, parent in found.parents.items() if parent == team.id)
        below = {each.id for child in children for each in maintainers[child]}
        everybody = listed(api, urls[team.id], Account, "members")
        members: dict[int, Role] = {each.id: "read" for each in everybody}
        for each in maintainers[team.id]:
            is_inherited = each.id in below if each.inherited is None else each.inherited
            members[each.id] = "read" if is_inherited else "admin"
        found.logins |= {each.id: each.login for each in (*everybody, *maintainers[team.id])}
        remarks = ["includes the members of its child teams"] * (team.id in found.parents.values())
        found.teams[team.id] = Team(
            team.id, team.slug, members, team.description or "", remarks=remarks
        )


def _repository_roles(api: SourceApi, url: str, warnings: list[str]) -> Iterator[tuple[str, Role]]:
    """Yields the URL of each organization role that applies to all repositories, such as that of a
    security manager."""
    answer = api.get(f"{url}/organization-roles")
    if answer.status in (403, 404, 422):
        warnings.append(f"organization roles are not copied: {answer.refusal()}")
        return
    for each in answer.require(answers.OrganizationRoles, "a list of roles").roles:
        if each.base_role in ROLE_HERE:
            yield f"{url}/organization-roles/{each.id}", ROLE_HERE[each.base_role]


def _raise_to(role: Role, roles: dict[int, Role], holders: list[answers.RoleHolder]) -> None:
    for each in holders:
        if each.assignment != "indirect":
            roles[each.id] = highest(role, roles.get(each.id)) or role
