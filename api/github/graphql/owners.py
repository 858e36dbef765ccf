"""Accounts, organizations and teams."""

import asyncio
from collections.abc import Collection, Iterator
from functools import partial
from itertools import islice

from api.github.graphql.objects import PAGE_MAX, Resolvers, connection, renamed, window
from api.github.graphql.work import SCAN_CALLS, RestFailed, Work, unresolved
from api.github.repositories import owner_of
from api.problems import problem
from node.access.roles import Holder, accounts_of
from node.access.rules import Right
from node.github.values import Json
from node.protocol.model.ids import number_of
from node.protocol.model.names import RepositoryName, check_owner

ACCOUNTS_MAX = 50_000
"""Among how many accounts of a repository a reviewer's ID is looked for."""
ONLY_ACCOUNTS = "A review can be requested only from accounts, and not from teams."

_OWNER = "__typename:type id:node_id databaseId:id login name url:html_url"


def actor(shown: Json) -> Json:
    """Converts the user of a request or a text. Its name would only repeat its login, and gh would
    print both."""
    return renamed(shown, _OWNER) | {"name": None}


def owner(work: Work, login: str) -> Json:
    return renamed(owner_of(work.req, login), _OWNER)


def _viewer(work: Work, _: Json) -> Json:
    return owner(work, work.req.login) | {"__typename": "User"}


def _named(work: Work, _: Json, login: str) -> Json:
    return owner(work, work.req.access_state.present_owner(check_owner(login.lower())))


def _user(work: Work, root: Json, login: str) -> Json:
    found = _named(work, root, login)
    if found["__typename"] != "User":
        raise unresolved("User", f"login of '{login}'")
    return found


async def _team(work: Work, organization: Json, slug: str) -> Json | None:
    if "/" in slug:
        return None
    path = f"/orgs/{organization['login']}/teams/{slug}"
    members = await work.find(f"{path}/members", per_page=PAGE_MAX)
    if members is None:
        return None
    return {
        "path": path,
        "slug": slug,
        "organization": organization,
        "members": {"nodes": [owner(work, each["login"]) for each in members]},
    }


async def _of_team(name: str, work: Work, team: Json) -> str:
    return str((await work.read(team["path"]))[name])


async def _possible_reviewers(
    work: Work, repository: Json, first: int | None = None, after: str | None = None
) -> Json:
    """gh finds a reviewer's ID in this list. Its cursor is a name."""
    size = window(first, None).stop
    accounts = _accounts(work, repository["nameWithOwner"], after or "")
    found = await asyncio.to_thread(lambda: list(islice(accounts, size + 1)))
    page = found[:size]
    nodes = [owner(work, holder.who) for _, holder in page]
    return connection(nodes, 0, len(found) > size, page[-1][0] if page else "")


async def logins_of(work: Work, repository: str, ids: Collection[str]) -> list[str]:
    """Finds accounts that have a role in a repository. An ID is a hash, so all are scanned."""
    accounts = _accounts(work, repository, "")
    wanted = set(ids)

    def scan() -> dict[str, str]:
        logins = (holder.who for _, holder in islice(accounts, ACCOUNTS_MAX))
        with_ids = ((f"U_{number_of(login)}", login) for login in logins)
        return dict(islice((pair for pair in with_ids if pair[0] in wanted), len(wanted)))

    found = await asyncio.to_thread(scan)
    if missing := wanted - found.keys():
        raise unresolved("collaborator", f"ID '{min(missing)}'")
    return [found[each] for each in ids]


def _accounts(work: Work, name: str, after: str) -> Iterator[tuple[str, Holder]]:
    """Only a client that may request reviews learns from whom it can request them."""
    work.spend(calls=SCAN_CALLS)
    access = work.req.access_state
    repository = access.lists.resolve(RepositoryName.parse(name)).key
    if not work.req.may(Right.WRITE, repository):
        raise RestFailed(403, f"Requesting a review needs write on {name}.")
    return accounts_of(access, repository, after)


def _teams(_work: Work, _organization: Json, **_: object) -> None:
    raise problem("invalid-request", f"Teams cannot be listed here. {ONLY_ACCOUNTS}")


RESOLVERS: Resolvers = {
    "Query.viewer": _viewer,
    "Query.user": _user,
    "Query.repositoryOwner": _named,
    "Query.organization": _named,
    "Organization.team": _team,
    "Organization.teams": _teams,
    "Team.id": partial(_of_team, "node_id"),
    "Team.name": partial(_of_team, "name"),
    "Repository.assignableUsers": _possible_reviewers,
}
