"""Finds the accounts and groups for the people, teams and roles that a rule on GitHub names."""

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import NamedTuple
from urllib.parse import quote

from msgspec import Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.listing import Host
from node.cli.importing.people.directory import Directory
from node.cli.importing.people.github.answers import Holder, listed
from node.cli.importing.protection.rule import either

MAINTAIN_ID = 2
WRITE_ID = 4
ADMIN_ID = 5
"""The IDs of the built-in roles in a ruleset."""


class Listed(NamedTuple):
    """The roles, accounts and groups that may do something."""

    names: frozenset[str] = frozenset()
    has_strangers: bool = False
    """Whether the source allows it to people who are not known here."""

    def __or__(self, other: Listed) -> Listed:
        return Listed(either(self.names, other.names), self.has_strangers or other.has_strangers)


NO_ONE = Listed()
ADMINS = Listed(frozenset(["admin"]))
WRITERS = Listed(frozenset(["write"]))
STRANGERS = Listed(has_strangers=True)


class _CustomRole(Struct):
    id: int
    name: str


class _CustomRoles(Struct):
    custom_roles: list[_CustomRole] = []


class GithubNames:
    def __init__(self, api: SourceApi, host: Host, path: str, directory: Directory) -> None:
        self._api = api
        self._host = host
        self._url = host.api_url(path)
        self._directory = directory

    def __bool__(self) -> bool:
        """Whether people have been imported."""
        return bool(self._directory)

    def of(self, people: Sequence[int | None], teams: Sequence[int | None]) -> Listed:
        """One who has no account here is left out, as long as somebody in the list has one."""
        found = self._directory.names(people, teams)
        return Listed(found, has_strangers=bool(people or teams) and not found)

    def owners(self) -> Listed:
        return Listed(frozenset(self._directory.owners), has_strangers=not self._directory.owners)

    def with_role(self, role_id: int | None) -> Listed:
        """A role that does not exist here is replaced by its present holders."""
        if role_id == ADMIN_ID:
            return ADMINS
        if role_id == WRITE_ID:
            return WRITERS
        if role_id == MAINTAIN_ID:
            return ADMINS | self.maintainers()
        return self._holders(lambda each: each.role_there == self._custom_roles.get(role_id, ""))

    def maintainers(self) -> Listed:
        return self._holders(lambda each: each.is_maintainer)

    def _holders(self, has_role: Callable[[Holder], bool]) -> Listed:
        def ids(holders: Iterable[Holder]) -> list[int | None]:
            return [each.id for each in holders if has_role(each)]

        if not self:
            return STRANGERS
        try:
            return self.of(ids(self._collaborators), ids(self._teams))
        except CommandError:
            return STRANGERS

    @cached_property
    def _collaborators(self) -> list[Holder]:
        url = f"{self._url}/collaborators?affiliation=direct"
        return listed(self._api, url, Holder, "collaborators")

    @cached_property
    def _teams(self) -> list[Holder]:
        first = self._api.get(f"{self._url}/teams?per_page=100")
        return list(self._api.items_if_any(first, Holder, "teams"))

    @cached_property
    def _custom_roles(self) -> dict[int | None, str]:
        url = f"{self._host.api}/orgs/{quote(self._host.owner, safe='')}/custom-repository-roles"
        found = self._api.get(url).require(_CustomRoles, "a list of roles")
        return {each.id: each.name for each in found.custom_roles}
