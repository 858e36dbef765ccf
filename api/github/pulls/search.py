"""Finds pull requests for GraphQL, without judging them. GitHub has no such route."""

from dataclasses import replace

from starlette.responses import Response

from api.github.pulls import shapes
from api.github.pulls.build_releases import check_not_hidden
from api.github.request import ApiRequest
from node.records.pulls.records import NUMBER_MAX
from node.records.pulls.search import PullSearch
from node.service.pulls.search import Found, search

PAGE_MAX = 100


async def index(req: ApiRequest) -> Response:
    found = await _found(req)
    items = await shapes.summaries(req, found.pulls)
    return req.answer(
        {"items": items, "total_count": found.total, "end": found.end, "has_more": found.has_more}
    )


async def _found(req: ApiRequest) -> Found:
    reader = req.service.pulls.reader
    if req.query("number"):
        stored = await reader.get(req.register, req.number("number", 0, NUMBER_MAX))
        check_not_hidden(req, stored.pull)
        return Found([stored.pull], 1, 1, False)

    wanted = PullSearch.parse(req.query("q"), req.login)
    head = req.query("head") or wanted.head
    base = req.query("base") or wanted.base
    start = req.number("skip", 0, NUMBER_MAX)
    count = req.number("count", 0, PAGE_MAX) if req.query("count") else PAGE_MAX
    wanted = replace(wanted, head=head, base=base)
    if req.service.access.is_guest(req.by, req.register.repository):
        wanted = wanted.by_guest(req.access_state, req.login)
    window = slice(start, start + count)
    return await search(reader, req.access_state, req.register, wanted, window, req.by)
