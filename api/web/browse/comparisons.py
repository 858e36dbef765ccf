"""Receives the form that chooses both sides of a comparison."""

from starlette.responses import RedirectResponse, Response

from api.shared.revisions import default_branch
from api.web.browse.contents import resolved
from api.web.page_request import Page, PageRequest

NAME_LENGTH_MAX = 1024


async def choose(req: PageRequest) -> Page | Response:
    """Redirects to the comparison, or shows the form if a side is missing or unknown."""
    base = req.query("base").strip()[:NAME_LENGTH_MAX] or default_branch(req.register)
    head = req.query("head").strip()[:NAME_LENGTH_MAX]
    unknown = [each for each in (base, head) if head and not (await resolved(req, each)).oid]
    if head and not unknown:
        return RedirectResponse(req.links.compare(base, head), 302)
    return req.page(
        "comparison.html",
        "Compare",
        status=404 if unknown else 200,
        tab="refs",
        base=base,
        head=head,
        unknown=unknown,
    )
