"""The tab with a pull request's commits."""

from http import HTTPStatus

from markupsafe import Markup

from api.shared.jobs import run_page
from api.shared.request import PAGES_MAX
from api.shared.revisions import Rev
from api.web.page_request import Page, PageRequest
from api.web.pulls.viewed import pull_page, viewed
from node.service.workers.html.job import PageResult


async def show(req: PageRequest) -> Page:
    """If garbage collection has removed a merged head, shows what has landed instead."""
    view = await viewed(req)
    pull = view.pull
    page = req.number("page", 1, PAGES_MAX)

    async def listed(tip: str) -> PageResult:
        base = pull.base_oid
        # What has landed instead of the head is not in the Files tab's list of commits.
        number = pull.number if tip == pull.head_oid else 0
        return await run_page(
            req, "proposed", Rev(tip, tip), base=base, base_oid=base, page=page, pull=number
        )

    result = await listed(pull.head_oid)
    is_gone = result.status == HTTPStatus.NOT_FOUND
    if is_gone and pull.landed:
        result = await listed(pull.landed)
    rows = "" if result.status == HTTPStatus.NOT_FOUND else Markup(result.html.decode())
    return pull_page(req, view, "pull_commits.html", "commits", rows=rows, is_gone=is_gone)
