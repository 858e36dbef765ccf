"""Searches for repositories and for pull requests."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from api.github.graphql import pulls, repositories
from api.github.graphql.objects import Resolvers, connection, page_of, window
from api.github.graphql.work import SCAN_CALLS, RestFailed, Work
from api.problems import problem
from node.protocol.model.names import RepositoryName, check_owner
from node.records.access.search import FIELDS, LENGTH_MAX, RepositoryFilter
from node.records.pulls import people
from node.records.pulls.inbox import REQUESTS, Item
from node.records.pulls.search import PullSearch
from node.service.github.values import Json

_QUALIFIERS = (
    "is:public",
    "is:private",
    "is:internal",
    "archived:true",
    "archived:false",
    "fork:true",
    "sort:updated-desc",
)
_ONLY_PEOPLE = (
    "A search in all repositories needs is:open with author: or review-requested:, and takes "
    "nothing else. Add repo:OWNER/NAME or org:OWNER for other terms."
)
_INCOMPLETE = "A part of the cluster has not answered. Try again, or add repo:."


async def _search(
    work: Work, _: Json, type: str, query: str, first: int, after: str | None = None
) -> Json:
    if type == "ISSUE":
        return await _for_pulls(work, query, first, after) | {"repositoryCount": 0}
    page = await _for_repositories(work, query, first, after)
    return page | {"repositoryCount": page["totalCount"], "issueCount": 0}


async def _for_repositories(work: Work, query: str, first: int, after: str | None) -> Json:
    """Forks are always included.
    No index covers the parts of names, so a search of names needs an owner or a topic."""
    words = query.lower().split()
    owners = [word.partition(":")[2] for word in words if word.startswith(("user:", "org:"))]
    named = (each for word in words if word.startswith("in:") for each in word[3:].split(","))
    fields = frozenset(named) or FIELDS
    rest = (
        word
        for word in words
        if word not in _QUALIFIERS and not word.startswith(("user:", "org:", "in:"))
    )
    search = RepositoryFilter.parse(" ".join(rest), fields)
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


async def _for_pulls(work: Work, query: str, first: int, after: str | None) -> Json:
    search = PullSearch.parse(query, work.req.login)
    if search.owner and not search.repository:
        return await _of_owner(work, query, first, after)
    if not search.repository:
        return await _in_all_repositories(work, search, first, after)
    name = RepositoryName.parse(search.repository)
    # A mistyped name is an error, and not an empty list.
    repository = await repositories.named(work, {}, name.owner, name.name)
    return await pulls.searched(work, repository["path"], first, after, q=query)


async def _in_all_repositories(
    work: Work, search: PullSearch, first: int, after: str | None
) -> Json:
    """Finds what the page of a person's requests shows, and reads only the requested part."""
    supported = PullSearch(
        states=frozenset({"open"}), author=search.author, reviewer=search.reviewer
    )
    if not search.states:
        return page_of([]) | {"issueCount": 0}
    names_somebody = search.author or search.reviewer
    if not names_somebody or replace(search, by_update=False) != supported:
        raise problem("invalid-request", _ONLY_PEOPLE)
    req = work.req
    work.spend(calls=SCAN_CALLS)
    found = await req.service.pulls.inbox.search(
        req.who, author=search.author, reviewer=search.reviewer, client=req.client
    )
    if not found.is_complete:
        raise RestFailed(503, _INCOMPLETE)

    items = found.authored
    if search.reviewer:
        items = [each for each in found.waiting if each.notice and each.notice.reason in REQUESTS]
    if search.reviewer and search.author:
        by_author = partial(people.is_among, req.access_state, search.author)
        items = [each for each in items if by_author([each.pull.author])]
    return await _page(work, items, first, after)


async def _of_owner(work: Work, query: str, first: int, after: str | None) -> Json:
    req = work.req
    work.spend(calls=SCAN_CALLS)
    found = await req.service.pulls.inbox.of_owner(req.who, query, req.client)
    if not found.is_complete:
        raise RestFailed(503, _INCOMPLETE)
    return await _page(work, found.items, first, after)


async def _page(work: Work, items: Sequence[Item], first: int, after: str | None) -> Json:
    req = work.req
    part = window(first, after)
    nodes = []
    for each in items[part]:
        name = req.access_state.lists.name_of(each.repository)
        try:
            nodes.append(await pulls.numbered(work, {"path": f"/repos/{name}"}, each.pull.number))
        except RestFailed as failed:
            if failed.status != 403:  # CI does not get a held proposal
                raise
    return connection(nodes, part.start, part.stop < len(items)) | {"issueCount": len(items)}


RESOLVERS: Resolvers = {"Query.search": _search}
