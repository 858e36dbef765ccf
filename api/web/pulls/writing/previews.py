"""Shows a text as it will appear, and writes nothing.

The button *Preview* sends its own form to a new tab, so the page with the text stays as it is.
``writing.js`` sends only that text, and shows the answer below its field.
"""

from collections.abc import Awaitable, Callable
from functools import wraps

from starlette.types import ASGIApp

from api.web.forms import Fields
from api.web.page_request import Page, PageRequest, invalid_form
from api.web.pulls import texts
from api.web.pulls.drafts import drafts_in
from api.web.pulls.threads import REPLY_FIELD
from api.web.pulls.viewed import number_of
from api.web.pulls.writing import suggestions
from node.records.pulls.edits import check_body
from node.records.pulls.suggestions import Lines, lines_of

_ID = -1
"""No text of a pull request has it, so the preview's anchors are its own."""

_Handler = Callable[[PageRequest], Awaitable[Page | ASGIApp]]


def with_preview(handler: _Handler) -> _Handler:
    """Lets the form of this handler have the button."""

    @wraps(handler)
    async def answer(req: PageRequest) -> Page | ASGIApp:
        fields = await req.form()
        return await _show(req, fields) if "preview" in fields else await handler(req)

    return answer


async def _show(req: PageRequest, fields: Fields) -> Page:
    text = fields.get(fields["preview"])
    if text is None:
        raise invalid_form()
    check_body(text)
    html = await texts.previewed(req, _ID, text)
    lines = await _lines(req, fields)
    parts = await suggestions.parts_of(req, {_ID: html}, {_ID: lines} if lines else {})
    return req.page(
        "pull_preview.html", "Preview", tab="pulls", parts=parts[_ID], is_empty=not text.strip()
    )


async def _lines(req: PageRequest, fields: Fields) -> Lines | None:
    """Returns what a suggestion in the text would replace."""
    name = fields["preview"]
    if draft := drafts_in(fields).get(name):
        return draft.replaced
    wanted = req.parts.get("comment") or name.removeprefix(REPLY_FIELD)
    if not (wanted.isdigit() and req.parts.get("number")):
        return None
    store = req.service.pulls.reader.store
    stored = await store.get(req.register, number_of(req))
    ids = {each.id for each in stored.pull.comments if each.kind == "line"}
    for each in await store.comments(req.register, stored, ids):
        if each.anchor and wanted in (str(each.id), str(each.thread)):
            return lines_of(each.anchor)
    return None
