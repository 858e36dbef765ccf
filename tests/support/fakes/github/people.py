"""An organization with its people, teams and repositories, as one of its owners sees it."""

from dataclasses import dataclass, field

from tests.support.fakes.github.rest import NOT_FOUND, page_of, parts_of, user

ROLES = ("read", "triage", "write", "maintain", "admin")
CUSTOM_ROLES = {"releaser": "write", "auditor": "read"}
_OLD_NAMES = {"read": "pull", "write": "push"}


@dataclass
class FakeTeam:
    id: int
    members: list
    maintainers: list
    parent: str | None


@dataclass
class FakeRepository:
    """The roles are by login and by slug."""

    people: dict = field(default_factory=dict)
    teams: dict = field(default_factory=dict)
    keys: list = field(default_factory=list)


class FakeOrganization:
    def __init__(self, name="acme", base="none"):
        self.name = name
        self.settings = {"id": 900, "login": name, "default_repository_permission": base}
        self.profiles = {}
        self.keys = {}
        self.members = []
        self.owners = ["ada"]
        self.caller = "ada"
        self.teams = {}
        self.repositories = {}
        self.roles = []
        """For each organization role, its base role, its people and its teams."""
        self.add("ada")

    def add(self, login, *keys, is_member=True, **profile):
        account = user(login, len(self.profiles) + 1)
        self.profiles[login] = account | {"email": None, "suspended_at": None} | profile
        self.keys[login] = [{"id": index, "key": key} for index, key in enumerate(keys)]
        self.members += [login] * is_member
        return account["id"]

    def add_team(self, slug, *members, maintainers=(), parent=None):
        self.teams[slug] = FakeTeam(100 + len(self.teams), [*members], [*maintainers], parent)
        return self.teams[slug].id

    def add_repository(self, name, **holders):
        self.repositories[name] = FakeRepository(**holders)

    def account(self, login):
        return user(login, self.profiles[login]["id"])

    def answer(self, asked):
        """Returns ``None`` if the request is about something else."""
        path, query = parts_of(asked)
        match path.split("/")[1:]:
            case ["user"]:
                found = self.account(self.caller)
            case ["users", login]:
                return (200, self.profiles[login], {}) if login in self.profiles else NOT_FOUND
            case ["users", login, "keys"]:
                found = self.keys.get(login)
            case ["orgs", self.name, *rest] if self.settings:
                found = self._of_organization(rest, query)
            case ["repos", self.name, name, route] if name in self.repositories:
                found = self._of_repository(self.repositories[name], route, query)
            case _:
                found = None
        if isinstance(found, list):
            return page_of(found, query)
        return found and (200, found, {})

    def _of_organization(self, path, query):
        match path:
            case []:
                return self.settings
            case ["members"]:
                logins = self.owners if query.get("role") == "admin" else self.members
                return [self.account(each) for each in logins]
            case ["teams"]:
                return [self._team(slug) for slug in self.teams]
            case ["teams", slug, "members"]:
                return self._members(slug, only_maintainers=query.get("role") == "maintainer")
            case ["organization-roles"]:
                roles = [{"id": at, "base_role": each[0]} for at, each in enumerate(self.roles)]
                return {"total_count": len(roles), "roles": roles}
            case ["organization-roles", number, "users"]:
                _, people, teams = self.roles[int(number)]
                ways = {each: "indirect" for slug in teams for each in self._logins(slug)}
                ways |= dict.fromkeys(people, "direct")
                return [self.account(each) | {"assignment": way} for each, way in ways.items()]
            case ["organization-roles", number, "teams"]:
                return [self._team(slug) for slug in self.roles[int(number)][2]]
        return None

    def _of_repository(self, repository, route, query):
        if route == "teams":
            return [
                self._team(slug) | {"permission": _OLD_NAMES.get(role, role)} | _permissions(role)
                for slug, role in repository.teams.items()
            ]
        if route == "collaborators":
            assert query["affiliation"] == "direct"
            roles = {login: self._highest_role(repository, login) for login in repository.people}
            return [
                self.account(login) | {"role_name": role} | _permissions(role)
                for login, role in roles.items()
            ]
        return repository.keys if route == "keys" else None

    def _highest_role(self, repository, login):
        roles = [repository.people[login]]
        roles += [role for slug, role in repository.teams.items() if login in self._logins(slug)]
        return max(roles, key=_rank)

    def _team(self, slug):
        team = self.teams[slug]
        parent = team.parent and {"id": self.teams[team.parent].id, "slug": team.parent}
        return {"id": team.id, "slug": slug, "description": None, "parent": parent}

    def _members(self, slug, *, only_maintainers):
        team = self.teams[slug]
        own = [*team.maintainers, *team.members]
        logins = self._logins(slug, only_maintainers=only_maintainers)
        return [self.account(each) | {"inherited": each not in own} for each in logins]

    def _logins(self, slug, *, only_maintainers=False):
        team = self.teams[slug]
        found = team.maintainers if only_maintainers else [*team.maintainers, *team.members]
        for child, each in self.teams.items():
            if each.parent == slug:
                found = [*found, *self._logins(child, only_maintainers=only_maintainers)]
        return list(dict.fromkeys(found))


def _rank(role):
    return ROLES.index(CUSTOM_ROLES.get(role, role))


def _permissions(role):
    return {
        "permissions": {_OLD_NAMES.get(each, each): _rank(each) <= _rank(role) for each in ROLES}
    }
