"""What all pages with a diff share: the viewer's choices, and the lines that a script expands."""

import re
from http import HTTPStatus
from urllib.parse import urlencode

from starlette.responses import RedirectResponse, Response

from api.shared.jobs import QUERY_LENGTH_MAX, run_page
from api.shared.request import PAGES_MAX
from api.shared.revisions import rev_and_path
from api.web.frame import unframed
from api.web.page_request import Page, PageRequest
from node.service.workers.html.diffs.choices import Choices, spans_in

LAYOUT_COOKIE = "gitquorum-layout"
"""Each browser has its own choice, because it depends on the screen."""
LAYOUT_S = 400 * 86_400
GAPS_MAX = 200

_LAYOUTS = ("unified", "split")
_GAP = re.compile(r"([1-9][0-9]{0,8})\.([1-9][0-9]{0,8})\.([0-9]{1,9})")


def choices_of(req: PageRequest, expand: str = "") -> Choices:
    """``expand`` is the value of a button that was posted."""
    layout = req.query("layout") or req.request.cookies.get(LAYOUT_COOKIE)
    return Choices(
        ignore_spaces=req.query("w") == "1",
        file=req.number("file", 0, PAGES_MAX),
        page=req.number("page", 1, PAGES_MAX),
        start=req.number("start", 0, PAGES_MAX),
        is_bare=req.query("bare") == "1",
        expanded=spans_in(req.query("expanded"), req.query("expand"), expand),
        filter=req.query("filter").strip()[:QUERY_LENGTH_MAX],
        is_split=layout == "split",
    )


def layout_cookie(req: PageRequest) -> dict[str, str]:
    """Returns the header that remembers the layout, if the request chooses one."""
    layout = req.query("layout")
    if layout not in _LAYOUTS:
        return {}
    attributes = f"Max-Age={LAYOUT_S}; Path={req.root or '/'}; HttpOnly; SameSite=Lax"
    return {"set-cookie": f"{LAYOUT_COOKIE}={layout}; {attributes}"}


def layout_redirect(req: PageRequest) -> Response | None:
    """Remembers a chosen layout, and removes it from the address, which may be passed on."""
    headers = layout_cookie(req)
    if not headers or req.request.method == "POST":
        return None
    query = urlencode([each for each in req.request.query_params.items() if each[0] != "layout"])
    address = f"{req.here}?{query}".removesuffix("?")
    return RedirectResponse(address, 303, {**headers, "cache-control": "no-store"})


async def lines(req: PageRequest) -> Page | Response:
    """Answers with a part of a page. ``gaps`` has the values of their ``data-gap``."""
    rev, path = rev_and_path(req.refs, req.parts["location"])
    gaps = [(int(old), int(new), int(n)) for old, new, n in _GAP.findall(req.query("gaps"))]
    commented = "new" if req.query("comments") == "1" else ""
    result = await run_page(
        req,
        "lines",
        rev,
        path,
        choices=choices_of(req),
        gaps=tuple(gaps[:GAPS_MAX]),
        commented=commented,
    )
    page = Page(result.title, result.html, result.status)
    return await unframed(req, page) if result.status == HTTPStatus.OK else page
