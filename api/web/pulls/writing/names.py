"""Completes the names of accounts and groups for ``writing.js``.

A viewer is offered only names that it can learn elsewhere. Everybody gets the people whom the pull
request's page shows. Only a writer also gets those with a role, as with ``assignableUsers``.
"""

import asyncio
from collections.abc import Iterable, Iterator
from itertools import chain, islice

from starlette.responses import JSONResponse, Response

from api.etags import REVALIDATE
from api.shared.headers import GUARDS
from api.web.page_request import PageRequest
from api.web.pulls.viewed import Viewer
from node.records.access.roles import accounts_of, granted_groups
from node.records.access.rules import Right
from node.records.pulls.former_names import is_former
from node.records.pulls.records import NUMBER_MAX
from node.records.pulls.review_requests import as_guests_see, may_be_asked
from node.service.pulls.store import StoredPull

OFFERED_MAX = 8
EXAMINED_MAX = 200
"""How many names are read from each list."""
TYPED_LENGTH_MAX = 64


async def complete(req: PageRequest) -> Response:
    """``q`` is the beginning of a name. With ``reviewers``, it leaves out the author."""
    access = req.service.access.state
    viewer = Viewer(req)
    typed = req.query("q").lower()[:TYPED_LENGTH_MAX]
    author = viewer.login
    involved = []
    if number := req.number("pull", 0, NUMBER_MAX):
        stored = await req.service.pulls.reader.store.get(req.register, number)
        author = viewer.present(stored.pull.author)
        involved = await _involved(req, viewer, stored)
    unwanted = author if req.query("reviewers") else viewer.login

    def offered() -> list[str]:
        names: Iterable[str] = involved
        if req.may(Right.WRITE, req.register.repository):
            repository = req.register.repository
            known = chain(involved, _with_roles(req, typed))
            names = (each for each in known if may_be_asked(access, repository, each))
        fitting = (each for each in names if each.startswith(typed) and each != unwanted)
        return list(islice(_distinct(fitting), OFFERED_MAX))

    body = [] if req.is_open else await asyncio.to_thread(offered)
    return JSONResponse(body, headers=GUARDS | {"cache-control": REVALIDATE})


async def _involved(req: PageRequest, viewer: Viewer, stored: StoredPull) -> list[str]:
    """Neither a repository's token nor a former name can be mentioned."""
    pull = stored.pull
    if viewer.is_guest:
        pull = as_guests_see(req.service.access.state, pull)
    store = req.service.pulls.reader.store
    comments = await store.comments_at(req.register, stored.comment_oids[-EXAMINED_MAX:])
    writers = [each.author for each in reversed(comments)]
    writers += (each.author for each in reversed(pull.reviews))
    logins = dict.fromkeys((pull.author, *writers, *pull.reviewers, *pull.reviewer_groups))
    return [viewer.present(each) for each in logins if "/" not in each and not is_former(each)]


def _with_roles(req: PageRequest, typed: str) -> Iterator[str]:
    """A renamed account may be listed under its former name, so the lists are read from their
    beginnings too."""
    access = req.service.access.state
    repository = req.register.repository
    grants = access.grants_on(access.lists.subject(repository))
    just_before = f"{typed[:-1]}{chr(max(ord(typed[-1]) - 1, 1))}~" if typed else ""
    for after in dict.fromkeys((just_before if typed.isascii() else "", "")):
        accounts = (each.who for _, each in accounts_of(access, repository, after))
        yield from islice(accounts, EXAMINED_MAX)
        for each in grants:
            groups = map(access.present_owner, granted_groups(access, each, after))
            yield from islice(groups, EXAMINED_MAX)
    yield access.present_owner(req.name.owner_id)


def _distinct(names: Iterable[str]) -> Iterator[str]:
    seen = set()
    for name in names:
        if name not in seen:
            seen.add(name)
            yield name
