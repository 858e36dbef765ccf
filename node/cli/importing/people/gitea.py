"""Reads the people of an owner on Gitea or Forgejo.

A team has a right for each part of a repository, which Gitea calls a unit. The right to the code
becomes the role in the repository, and the right to the wiki becomes the role in the wiki. A
collaborator has one right for all units. A site admin may do everything, and becomes an admin of
this owner's repositories. Gitea removes a person whom the owner blocks from these lists.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from urllib.parse import quote

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.client.threads import in_threads
from node.cli.importing.hosts.api import TOKEN_VARIABLE, SourceApi
from node.cli.importing.hosts.gitea_pages import Pages
from node.cli.importing.hosts.hosted import HostedRepository
from node.cli.importing.hosts.listing import Host
from node.cli.importing.people.roles import is_below
from node.cli.importing.people.roster import Grants, Person, Roster, SshKey, Team, everybody_id
from node.records.access.records import Role
from node.records.access.teams import slug_of
from node.records.catalog.wiki_edits import WIKI_SUFFIX

READERS = 4

_ROLES: Mapping[str, Role] = {"read": "read", "write": "write", "admin": "admin", "owner": "admin"}
_CODE = "repo.code"
_WIKI = "repo.wiki"
_WITH_CODE = {"repo.pulls": "pull requests", "repo.releases": "releases"}
"""The units to which the role in the repository applies too."""


class _User(Struct):
    id: int
    login: str
    email: str = ""
    created: datetime | None = None
    is_admin: bool = False
    restricted: bool = False
    active: bool = True
    prohibit_login: bool = False
    """Only a site admin sees this, ``active`` and ``is_admin``."""


class _Organization(Struct):
    id: int
    visibility: str = "private"


class _Team(Struct):
    id: int
    name: str
    description: str = ""
    permission: str = "none"
    units: list[str] | None = None
    units_map: dict[str, str] | None = None
    includes_all_repositories: bool = False
    can_create_org_repo: bool = False

    def role_for(self, unit: str) -> Role | None:
        general = _ROLES.get(self.permission)
        if general == "admin":
            return general
        if self.units_map is None:
            return general if unit in (self.units or ()) else None
        role = _ROLES.get(self.units_map.get(unit, ""))
        return "write" if role == "admin" else role  # a unit gives no right to the settings

    @property
    def role_everywhere(self) -> Role | None:
        """A role in all repositories would apply to the wikis too."""
        role = self.role_for(_CODE)
        covers_wikis = not is_below(self.role_for(_WIKI), role)
        return role if self.includes_all_repositories and covers_wikis else None

    @property
    def remarks(self) -> Iterator[str]:
        role = self.role_for(_CODE)
        wider = [noun for unit, noun in _WITH_CODE.items() if is_below(self.role_for(unit), role)]
        if wider:
            yield f"its role {role} also applies to {' and '.join(wider)} here"
        if role and self.includes_all_repositories and not self.role_everywhere:
            yield "it gets no role in future repositories, because it has less in wikis"


class _Key(Struct):
    id: int
    key: str
    title: str = ""
    read_only: bool = False

    @property
    def ssh_key(self) -> SshKey:
        return SshKey(self.key, self.title, may_write=not self.read_only)


class _Permission(Struct):
    permission: str


class _Access(Struct):
    """Who has access to one repository."""

    teams: list[_Team]
    collaborators: list[tuple[_User, Role | None]]
    deploy_keys: list[SshKey]


def read(api: SourceApi, host: Host, repositories: Sequence[HostedRepository]) -> Roster:
    """Raises ``CommandError``."""
    return _Reader(api, host).roster(repositories)


class _Reader:
    def __init__(self, api: SourceApi, host: Host) -> None:
        self._api = api
        self._host = host
        self._pages = Pages(api, host.api)
        self._organization = f"{host.api}/orgs/{quote(host.owner, safe='')}"
        self._caller = api.get(f"{host.api}/user").require(_User, "a user")
        self._teams: list[_Team] = []
        self._members: dict[int, list[_User]] = {}
        """The members of each team."""

    def roster(self, repositories: Sequence[HostedRepository]) -> Roster:
        answer = self._api.get(self._organization)
        if answer.status == 404:
            return self._of_user(repositories)
        organization = answer.require(_Organization, "an organization")
        self._teams = self._list(f"{self._organization}/teams", _Team, "teams")
        lists = in_threads(self._members_of, self._teams, READERS)
        self._members = {team.id: each for team, each in zip(self._teams, lists, strict=True)}
        owners = self._members_with("owner")
        self._require(is_owner=self._caller.id in owners)

        members = self._list(f"{self._organization}/members", _User, "members")
        members += (user for each in lists for user in each)
        accesses = in_threads(self._access, repositories, READERS)
        users = _by_id([*members, *_collaborators(accesses)])
        teams = list(map(self._team, self._teams))
        everybody = everybody_id(organization.id)
        if any(not each.private for each in repositories):
            readers = members if organization.visibility == "private" else [*users.values()]
            teams.append(self._everybody(everybody, readers))
        admins = owners | {user.id for user in users.values() if user.is_admin}
        return Roster(
            organization.id,
            is_organization=True,
            people=in_threads(self._person, list(users.values()), READERS),
            teams=teams,
            members=dict.fromkeys(admins, "admin"),
            repositories=self._grants(repositories, accesses, {}, {everybody: "read"}),
            caller_id=self._caller.id,
            warnings=self._warnings(),
        )

    def _of_user(self, repositories: Sequence[HostedRepository]) -> Roster:
        url = f"{self._host.api}/users/{quote(self._host.owner, safe='')}"
        owner = self._api.get(url).require(_User, "a user")
        self._require(is_owner=self._caller.id == owner.id)
        accesses = in_threads(self._access, repositories, READERS)
        users = _by_id([*_collaborators(accesses), owner])
        admins = {owner.id, *(user.id for user in users.values() if user.is_admin)}
        return Roster(
            owner.id,
            is_organization=False,
            people=in_threads(self._person, list(users.values()), READERS),
            repositories=self._grants(repositories, accesses, dict.fromkeys(admins, "admin"), {}),
            caller_id=self._caller.id,
            warnings=self._warnings(),
        )

    def _list[Item: (_User, _Team, _Key)](
        self, url: str, shape: type[Item], what: str
    ) -> list[Item]:
        found = {each.id: each for each in self._pages.items(f"{url}?", shape, what)}
        return list(found.values())

    def _require(self, *, is_owner: bool) -> None:
        """Other people are shown only a part of the lists."""
        if not (is_owner or self._caller.is_admin):
            raise CommandError(
                f"{self._caller.login} cannot see all people of {self._host.owner}; "
                f"put a site admin's token into {TOKEN_VARIABLE}"
            )

    def _warnings(self) -> list[str]:
        hidden = (
            f"{self._caller.login} is no site admin, so the import cannot see who is locked out"
        )
        return [] if self._caller.is_admin else [hidden]

    def _members_of(self, team: _Team) -> list[_User]:
        return self._list(f"{self._host.api}/teams/{team.id}/members", _User, "members")

    def _members_with(self, permission: str) -> set[int]:
        teams = (team for team in self._teams if team.permission == permission)
        return {user.id for team in teams for user in self._members[team.id]}

    def _team(self, team: _Team) -> Team:
        """The owners have their rights as members of the owner's group."""
        members: dict[int, Role] = {user.id: "read" for user in self._members[team.id]}
        found = Team(team.id, team.name, members, team.description)
        if team.permission == "owner":
            return found
        return replace(
            found,
            role_everywhere=team.role_everywhere,
            may_create=team.can_create_org_repo,
            remarks=list(team.remarks),
        )

    def _everybody(self, team_id: int, users: Sequence[_User]) -> Team:
        slug = "everybody"
        while any(slug_of(team.name) == slug for team in self._teams):
            slug += "-else"
        members: dict[int, Role] = {user.id: "read" for user in users if not user.restricted}
        about = "reads the repositories that are not private at the source"
        return Team(team_id, slug, members, about.capitalize(), remarks=[about])

    def _access(self, repository: HostedRepository) -> _Access:
        url = self._host.api_url(repository.path)
        teams = []
        if self._teams:
            teams = self._api.get(f"{url}/teams").require(list[_Team], "a list of teams")
        users = self._list(f"{url}/collaborators", _User, "collaborators")
        keys = self._list(f"{url}/keys", _Key, "deploy keys")
        role_of = partial(self._collaborators_role, url, teams)
        return _Access(teams, [(user, role_of(user)) for user in users], [k.ssh_key for k in keys])

    def _collaborators_role(self, url: str, teams: Sequence[_Team], user: _User) -> Role | None:
        """Gitea shows only the highest of a person's rights. If a team of admins explains that, the
        collaborator's own right is unknown, and at least ``read``."""
        admins = (team for team in teams if _ROLES.get(team.permission) == "admin")
        is_admin = any(user.id in _by_id(self._members.get(team.id, [])) for team in admins)
        if is_admin or user.is_admin:
            return "read"
        answer = self._api.get(f"{url}/collaborators/{quote(user.login, safe='')}/permission")
        return _ROLES.get(answer.require(_Permission, "a permission").permission)

    def _grants(
        self,
        repositories: Sequence[HostedRepository],
        accesses: Sequence[_Access],
        admins: Mapping[int, Role],
        readers: dict[int, Role],
    ) -> dict[str, Grants]:
        """``readers`` has the teams that read the repositories that are not private."""
        found = {}
        for repository, access in zip(repositories, accesses, strict=True):
            people = {user.id: role for user, role in access.collaborators if role} | dict(admins)
            everybody = {} if repository.private else readers
            code = everybody | _roles_of(access.teams, _CODE)
            wiki = everybody | _roles_of(access.teams, _WIKI)
            found[repository.path] = Grants(people, code, access.deploy_keys)
            found[repository.path + WIKI_SUFFIX] = Grants(people, wiki)
        return found

    def _person(self, user: _User) -> Person:
        url = f"{self._host.api}/users/{quote(user.login, safe='')}/keys"
        keys = [each.ssh_key for each in self._list(url, _Key, "SSH keys")]
        is_visible = self._caller.is_admin or user.id == self._caller.id
        return Person(
            user.id,
            user.login,
            email=user.email if is_visible else "",  # others may see a placeholder
            keys=keys,
            is_locked=(user.prohibit_login or not user.active) if is_visible else None,
            remarks=["a site admin, but no cluster admin here"] if user.is_admin else [],
            created=user.created,
        )


def _roles_of(teams: Sequence[_Team], unit: str) -> dict[int, Role]:
    """Leaves out the roles that a team has everywhere."""
    return {
        team.id: role
        for team in teams
        if team.permission != "owner"
        if (role := team.role_for(unit)) and is_below(team.role_everywhere, role)
    }


def _collaborators(accesses: Sequence[_Access]) -> Iterator[_User]:
    return (user for each in accesses for user, _ in each.collaborators)


def _by_id(users: Sequence[_User]) -> dict[int, _User]:
    return {user.id: user for user in users}
