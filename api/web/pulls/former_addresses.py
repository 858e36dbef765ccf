"""Leads the links that Gitea and GitHub have given to a pull request to its pages here."""

from starlette.responses import Response

from api.web.forms import redirect
from api.web.page_request import PageRequest
from api.web.pulls.viewed import number_of

_TABS = {"files": "files", "changes": "files", "commits": "commits"}


async def follow(req: PageRequest) -> Response:
    """An issue stays behind in an import, so its number leads to no page."""
    number = number_of(req)
    await req.service.pulls.reader.store.get(req.register, number)
    commit = req.parts.get("commit") or ""
    if commit.isalnum():
        return redirect(f"{req.links.pull(number, 'files')}?commit={commit}")
    return redirect(req.links.pull(number, _TABS.get(req.parts.get("tab") or "", "")))
