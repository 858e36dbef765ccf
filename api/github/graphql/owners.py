"""Accounts, organizations and teams."""

import asyncio
from collections.abc import Collection, Iterator
from itertools import islice

from api.github.graphql.objects import PAGE_MAX, Resolvers, connection, page_of, renamed, window
from api.github.graphql.work import SCAN_CALLS, RestFailed, Work, unresolved
from api.github.repositories import owner_of
from node.protocol.model.ids import number_of
from node.protocol.model.names import RepositoryName, check_owner
from node.records.access.roles import Holder, accounts_of
from node.records.access.rules import Right, every_repository
from node.records.access.teams import Team, as_team, by_slug, created_in
from node.records.access.terms import Term
from node.service.github.teams import summary_of
from node.service.github.values import Json

ACCOUNTS_MAX = 50_000
"""Among how many accounts of a repository a reviewer's ID is looked for."""
GROUPS_MAX = 10_000
GRANTS_MAX = 1000
"""Among how many groups, and how many grants of each, the visible teams are looked for."""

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
    work.spend(calls=1)

    def find() -> Team | None:
        found = by_slug(work.req.access_state, organization["login"], slug.lower())
        return found if found and _is_visible(work, found) else None

    found = await asyncio.to_thread(find)
    return team(work, found.organization, summary_of(found)) if found else None


async def _teams(
    work: Work, organization: Json, first: int | None = None, after: str | None = None, **_: object
) -> Json:
    """gh finds the ID of a team in this list."""
    work.spend(calls=SCAN_CALLS)
    access = work.req.access_state
    login = organization["login"]

    def find() -> list[Team]:
        created = created_in(access, login)
        names = islice(access.names(Term.KIND, "group"), GROUPS_MAX)
        teams = (as_team(access, login, name, created) for name in names)
        return [each for each in teams if each and _is_visible(work, each)]

    found = sorted(await asyncio.to_thread(find), key=lambda each: each.slug)
    return page_of(
        [team(work, login, summary_of(each)) for each in found], first=first, after=after
    )


def _is_visible(work: Work, found: Team) -> bool:
    """Besides its members, those may see a team who could ask it for a review: the writers of a
    repository of the organization in which it has a role."""
    req = work.req
    access = req.access_state
    if req.may(Right.READ, found.group):
        return True
    holders: tuple[str, ...] = (found.group,)
    if access.role_among(access.owner_grants(found.organization), found.group):
        if req.may(Right.WRITE, every_repository(found.organization)):
            return True
        # The team has a role wherever the caller has one.
        holders = (req.who.holder, *access.groups_of(req.who.holder))
    prefix = f"{found.organization}/"
    granting = (
        each
        for holder in holders
        for name in access.names_of(holder)
        for each in access.names(Term.GRANTEE, name, start=prefix)
    )
    ids = map(access.lists.id_of, islice(granting, GRANTS_MAX))
    return any(req.may(Right.WRITE, each) for each in ids)


def team(work: Work, organization: str, shown: Json) -> Json:
    """Converts REST's description of a team."""
    fields = renamed(shown, "id:node_id name slug")
    return fields | {"__typename": "Team", "organization": owner(work, organization)}


async def _members(work: Work, shown: Json) -> Json:
    path = f"/orgs/{shown['organization']['login']}/teams/{shown['slug']}/members"
    members = await work.read(path, per_page=PAGE_MAX)
    return {"nodes": [owner(work, each["login"]) for each in members]}


def groups_of(work: Work, ids: Collection[str]) -> list[str]:
    """Returns the names of the groups that are these teams."""
    access = work.req.access_state

    def name_of(identifier: str) -> str:
        for name in access.names(Term.GROUP_NUMBER, identifier.removeprefix("T_")):
            return access.present_owner(name)
        raise unresolved("Team", f"ID '{identifier}'")

    return [name_of(each) for each in islice(ids, PAGE_MAX)]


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


RESOLVERS: Resolvers = {
    "Query.viewer": _viewer,
    "Query.user": _user,
    "Query.repositoryOwner": _named,
    "Query.organization": _named,
    "Organization.team": _team,
    "Organization.teams": _teams,
    "Team.members": _members,
    "Repository.assignableUsers": _possible_reviewers,
}
