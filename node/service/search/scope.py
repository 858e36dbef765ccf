"""Finds the repositories that a search may cover. No node is told who searches beyond a name for
fair shares, so every decision about rights is made here."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass

from node.common.search.matcher import Matcher
from node.common.search.query import And, InvalidQuery, Or, Owner, Query, Repository, terms
from node.protocol.model.ids import RepoId
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential, Right, Who
from node.service.access.authorizer import Access
from node.service.read.directory import Directory

LISTED_MAX = 500
"""A search lists no more repositories, so that its cost does not grow with their number."""

type Places = frozenset[Repository | Owner]


@dataclass(frozen=True, slots=True)
class Listed:
    """The first repositories of a scope."""

    repositories: tuple[RepoId, ...]
    is_whole: bool


class Scope:
    """The repositories that one client may read, and that its query does not rule out."""

    def __init__(
        self,
        access: Access,
        directory: Directory,
        by: Credential,
        who: Who,
        query: Query,
        matcher: Matcher,
    ) -> None:
        self.who = who
        self.login = by.login
        self.places = _places_of(query)
        self._access = access
        self._directory = directory
        self._by = by
        self._query = query
        self._matcher = matcher

    def __contains__(self, repository: RepoId) -> bool:
        return self.is_wanted(repository) and self.may_read(repository)

    def is_wanted(self, repository: RepoId) -> bool:
        return self._matcher.decide(self.name_of(repository)) is not False

    def may_read(self, repository: RepoId) -> bool:
        listing = self._access.state.lists.get(repository)
        if listing is None or listing.state != "live" or repository == ACCESS_REPOSITORY.key:
            return False
        return self._access.allows(self._by, Right.READ, repository)

    def is_guest(self, repository: RepoId) -> bool:
        return self._access.is_guest(self._by, repository)

    def name_of(self, repository: RepoId) -> str:
        return self._access.state.lists.name_of(repository)

    async def present_names(self) -> dict[str, str]:
        """Maps the former names in the query to the present ones. Raises ``InvalidQuery``, because
        a mistyped name must not look like a place without matches."""
        names = dict[str, str]()
        for place, is_wanted in terms(self._query):
            match place:
                case Repository(name):
                    present = self._present_repository(name)
                    problem = f"There is no repository {name}, or you may not read it."
                case Owner(name):
                    present = await self._present_owner(name)
                    problem = f"{name} has no repository that you may read."
                case _:
                    continue
            if is_wanted and not present:
                raise InvalidQuery(problem)
            if present and present != name:
                names[name] = present
        return names

    async def first(self) -> Listed:
        """Depends only on the client, the places and the access records, so it can be cached."""
        found = list[RepoId]()
        async with aclosing(self.readable()) as repositories:
            async for repository in repositories:
                if len(found) == LISTED_MAX:
                    return Listed(tuple(found), is_whole=False)
                found.append(repository)
        return Listed(tuple(found), is_whole=True)

    async def readable(self) -> AsyncGenerator[RepoId]:
        """Yields the readable repositories of the places."""
        places = self.places or frozenset()
        owners = {place.name for place in places if isinstance(place, Owner)}
        for name in sorted(place.name for place in places if isinstance(place, Repository)):
            repository = self._access.state.lists.holder(name)
            if repository and self.may_read(repository) and name.partition("/")[0] not in owners:
                yield repository

        for prefix in [f"{owner}/" for owner in sorted(owners)] if places else [""]:
            async with aclosing(self._below(prefix)) as repositories:
                async for repository in repositories:
                    yield repository

    async def _below(self, prefix: str) -> AsyncGenerator[RepoId]:
        state = self._access.state
        reach = await self._directory.reach(state, self.who)
        if login := self.login:  # a CI job can have several repositories, of which ``who`` is one
            holders = state.subject_holders(login.issuer, login.subject)
            reach = reach.including(name for name in holders if "/" in name)
        async with aclosing(self._directory.names(prefix, reach)) as pages:
            async for page in pages:
                for _, repository in page:
                    if self.may_read(repository):
                        yield repository

    def _present_repository(self, name: str) -> str | None:
        state = self._access.state
        repository = state.lists.id_of(state.detour(name) or name)
        return self.name_of(repository).lower() if self.may_read(repository) else None

    async def _present_owner(self, name: str) -> str | None:
        owner = self._access.state.present_owner(name)
        async with aclosing(self._below(f"{owner}/")) as repositories:
            return owner if await anext(repositories, None) else None


def _places_of(query: Query) -> Places | None:
    """Returns repositories and owners outside of which nothing matches, if there are such."""
    match query:
        case Repository() | Owner():
            return frozenset([query])
        case And(parts):
            confined = filter(None, map(_places_of, parts))
            return min(confined, key=_breadth, default=None)
        case Or(parts):
            each = [_places_of(part) for part in parts]
            return frozenset().union(*filter(None, each)) if all(each) else None
        case _:
            return None


def _breadth(places: Places) -> tuple[int, int]:
    return sum(isinstance(place, Owner) for place in places), len(places)
