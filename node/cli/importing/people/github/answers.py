"""People, teams and roles as GitHub's REST API describes them."""

from datetime import datetime

from msgspec import UNSET, Struct, UnsetType

from node.cli.importing.hosts.api import SourceApi
from node.records.access.records import ROLES, Role

ROLE_HERE: dict[str, Role] = {
    "pull": "read",
    "read": "read",
    "triage": "read",
    "moderate": "read",
    "push": "write",
    "write": "write",
    "maintain": "write",
    "admin": "admin",
}


def highest(*roles: Role | None) -> Role | None:
    return max((each for each in roles if each), key=ROLES.index, default=None)


def listed[Item](api: SourceApi, url: str, shape: type[Item], what: str) -> list[Item]:
    separator = "&" if "?" in url else "?"
    return list(api.items(api.get(f"{url}{separator}per_page=100"), shape, what))


class Account(Struct, frozen=True):
    id: int
    login: str
    type: str = "User"
    inherited: bool | None = None
    """In a team's list, whether the person is a member only through a child team."""


class Profile(Account, frozen=True):
    email: str | None = None
    created_at: datetime | None = None
    suspended_at: str | UnsetType | None = UNSET
    """Only GitHub Enterprise Server has it."""


class Organization(Struct, frozen=True):
    """Only its owners see the settings."""

    id: int
    default_repository_permission: str | None = None
    members_can_create_repositories: bool | None = None
    members_can_create_private_repositories: bool | None = None

    @property
    def lets_members_create(self) -> bool:
        """Here, the right to create a repository includes private ones."""
        if self.members_can_create_private_repositories is None:
            return bool(self.members_can_create_repositories)
        return self.members_can_create_private_repositories


class _Parent(Struct, frozen=True):
    id: int


class Team(Struct, frozen=True):
    id: int
    slug: str = ""
    description: str | None = None
    parent: _Parent | None = None


class Holder(Struct, frozen=True):
    """A collaborator or a team in the list of a repository."""

    id: int
    login: str = ""
    type: str = "User"
    permissions: dict[str, bool] | None = None
    """The built-in roles that the holder's role includes. A custom role extends one of them."""
    role_name: str | None = None
    permission: str | None = None
    """A team's ``role_name``."""

    @property
    def role(self) -> Role | None:
        included = [name for name, is_set in (self.permissions or {}).items() if is_set]
        return highest(*map(ROLE_HERE.get, included or [self.permission or ""]))

    @property
    def role_there(self) -> str | None:
        return self.role_name or self.permission

    @property
    def is_maintainer(self) -> bool:
        """Whether the role is ``maintain``, or extends that."""
        includes = (self.permissions or {}).get("maintain") or self.permission == "maintain"
        return includes and self.role != "admin"

    @property
    def remark(self) -> str | None:
        """Names a role that does not exist here."""
        name = self.role_there
        if name in (None, "pull", "push", *ROLES):
            return None
        return f"the role {name} becomes {self.role or 'none'}"


class OrganizationRole(Struct, frozen=True):
    id: int
    base_role: str | None = None
    """What it allows in every repository."""


class OrganizationRoles(Struct, frozen=True):
    roles: list[OrganizationRole] = []


class RoleHolder(Struct, frozen=True):
    id: int
    assignment: str = "direct"
    """It is ``indirect`` if the role comes only from a team."""


class Key(Struct, frozen=True):
    key: str
    title: str | None = None
    read_only: bool = True
    enabled: bool = True
    """This and ``read_only`` concern deploy keys."""
