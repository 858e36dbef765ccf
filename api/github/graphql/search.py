"""Searches for repositories and for pull requests."""

from api.github.graphql import pulls, repositories
from api.github.graphql.objects import Resolvers
from api.github.graphql.work import Work
from api.problems import problem
from node.access.search import FIELDS, LENGTH_MAX, Search
from node.github.values import Json
from node.protocol.model.names import RepositoryName, check_owner
from node.pulls.search import PullSearch

_QUALIFIERS = (
    "is:public",
    "is:private",
    "is:internal",
    "archived:true",
    "archived:false",
    "fork:true",
    "sort:updated-desc",
)


async def _for_repositories(
    work: Work, _: Json, type: str, query: str, first: int, after: str | None = None
) -> Json:
    """Forks are always included.
    No index covers the parts of names, so a search of names needs an owner or a topic."""
    if type != "REPOSITORY":
        raise problem("invalid-request", f"Select searchIssues to search for the type {type}.")
    words = query.lower().split()
    owners = [word.partition(":")[2] for word in words if word.startswith(("user:", "org:"))]
    named = (each for word in words if word.startswith("in:") for each in word[3:].split(","))
    fields = frozenset(named) or FIELDS
    rest = (
        word
        for word in words
        if word not in _QUALIFIERS and not word.startswith(("user:", "org:", "in:"))
    )
    search = Search.parse(" ".join(rest), fields)
    is_known = fields <= FIELDS and not any(
        ":" in text or text.startswith("-") for text in search.texts
    )
    if len(query) > LENGTH_MAX or not is_known or len(owners) > 1 or not (owners or search.keys):
        needs = (
            f"in at most {LENGTH_MAX} characters, give one user:NAME, a topic:NAME, "
            "or words with in:description,topics"
        )
        raise problem(
            "invalid-request",
            f"Cannot search for {query}: {needs}. You can add {' '.join(_QUALIFIERS)}.",
        )
    owner = "".join(work.req.login if each == "@me" else check_owner(each) for each in owners)
    qualifiers = [word for word in words if word in _QUALIFIERS]
    return await repositories.selected(work, owner, qualifiers, first, after, search)


async def _for_pulls(
    work: Work, _: Json, type: str, query: str, first: int, after: str | None = None
) -> Json:
    if type != "ISSUE":
        raise problem("invalid-request", f"Select search to search for the type {type}.")
    search = PullSearch.parse(query, work.req.login)
    if not search.repository:
        return await _in_all_repositories(work, search, first, after)
    name = RepositoryName.parse(search.repository)
    # A mistyped name is an error, and not an empty list.
    repository = await repositories.named(work, {}, name.owner, name.name)
    return await pulls.searched(work, repository["path"], first, after, q=query)


async def _in_all_repositories(
    work: Work, search: PullSearch, first: int, after: str | None
) -> Json:
    raise problem("invalid-request", "Name one repository with repo:OWNER/NAME.")


RESOLVERS: Resolvers = {"Query.search": _for_repositories, "Query.searchIssues": _for_pulls}
