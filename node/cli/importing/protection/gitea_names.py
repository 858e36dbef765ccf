"""Finds the accounts and groups that a rule of Gitea lists. A rule has only names, so each is
looked up at the source, and its ID decides."""

from collections.abc import Iterable
from functools import cache, cached_property
from urllib.parse import quote

from msgspec import Struct

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.gitea_pages import Pages
from node.cli.importing.people.directory import Directory


class _Named(Struct):
    id: int
    name: str = ""


class _Key(Struct):
    read_only: bool = False


class GiteaNames:
    """Serves one repository, whose URL in the API it gets. Methods raise ``CommandError``."""

    def __init__(self, api: SourceApi, repository: str, directory: Directory) -> None:
        self._api = api
        self._repository = repository
        self._root, _, self._owner, _ = repository.rsplit("/", 3)
        self._pages = Pages(api, self._root)
        self._directory = directory
        self._person = cache(self._look_up)

    def __bool__(self) -> bool:
        return bool(self._directory)

    def of(self, logins: Iterable[str] | None, teams: Iterable[str] | None) -> frozenset[str]:
        team_ids = (self._teams.get(name.lower()) for name in teams or ())
        return self._directory.names(map(self._person, logins or ()), team_ids)

    @cached_property
    def has_writing_keys(self) -> bool:
        keys = self._pages.items(f"{self._repository}/keys?", _Key, "deploy keys")
        return not all(each.read_only for each in keys)

    @cached_property
    def _teams(self) -> dict[str, int]:
        teams = self._pages.items(f"{self._root}/orgs/{self._owner}/teams?", _Named, "teams")
        return {each.name.lower(): each.id for each in teams}

    def _look_up(self, login: str) -> int | None:
        answer = self._api.get(f"{self._root}/users/{quote(login, safe='')}")
        return None if answer.status == 404 else answer.require(_Named, "a user").id
