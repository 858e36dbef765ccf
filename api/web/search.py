"""The page that searches the code of all repositories.

The box in the header leads here, so the page also lists the first repositories with a matching
name, and passes the ID of a push on to that push's page.
"""

import asyncio
import re
from dataclasses import replace
from urllib.parse import urlencode

from starlette.responses import RedirectResponse, Response

from api.disconnects import while_connected
from api.rest.parameters import REPO_ID_PATTERN
from api.server.middleware import noted
from api.web import repositories
from api.web.page_request import Page, PageRequest
from node.common.ports.errors import Busy, ReadRefused
from node.common.search.query import InvalidQuery
from node.protocol.model.names import looks_like_txn
from node.service.search.service import SearchRequest
from node.service.workers.html.search_results import DETAIL, FILES_MAX, ResultsView
from node.service.workers.searchable import SEARCHED_BYTES_MAX

REPOSITORIES_MAX = 5

_MAY_NAME_REPOSITORY = re.compile(r"(?:topic:|[\w /.-]){1,100}")


async def show(req: PageRequest) -> Page | Response:
    text = req.query("q").strip()
    if looks_like_txn(text):
        return RedirectResponse(f"{req.root}/-/push/{text}", 303)
    origin = req.query("from") if re.fullmatch(REPO_ID_PATTERN, req.query("from")) else ""
    view = ResultsView(
        text,
        req.root,
        SEARCHED_BYTES_MAX,
        is_later_page=bool(req.query("after")),
        names_repositories=True,
    )
    status = 200
    try:
        view = await _searched(req, view, origin) if text else view
    except InvalidQuery as error:
        view = replace(view, error=str(error))
        status = 422
    except (ReadRefused, Busy) as error:  # the names of repositories can still be searched
        trouble = noted(error, req.request.scope)
        view = replace(view, outage=trouble.short_detail)
        status = trouble.kind.status

    named = list[tuple[str, str]]()
    has_more = False
    if _MAY_NAME_REPOSITORY.fullmatch(text) and not view.is_later_page:
        named, has_more = await repositories.first_matches(req, text, REPOSITORIES_MAX)
    page = await asyncio.to_thread(
        req.page,
        "search.html",
        f"Search for {text}" if text else "Search",
        status=status,
        view=view,
        origin=origin,
        repositories=named,
        has_more_repositories=has_more,
    )
    page.is_search = True
    return page


async def _searched(req: PageRequest, view: ResultsView, origin: str) -> ResultsView:
    request = SearchRequest(view.query, req.query("after"), FILES_MAX, DETAIL)
    async with while_connected(req.request.receive):
        results = await req.service.search.find(req.by, request)
    following = {"q": view.query, "from": origin, "after": results["next"]}
    query = urlencode({name: value for name, value in following.items() if value})
    return replace(
        view,
        files=results["files"],
        skipped=results["skipped"],
        uncovered=results["uncovered"],
        uncovered_count=results["uncovered_count"],
        has_partial_counts=results["has_partial_counts"],
        following=f"?{query}" if results["next"] else "",
    )
