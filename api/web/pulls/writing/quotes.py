"""Begins a suggestion in a draft, with the present text of its lines."""

from starlette.responses import JSONResponse, Response

from api.etags import REVALIDATE
from api.shared.headers import GUARDS
from api.web.forms import Fields
from api.web.page_request import PageRequest, invalid_form
from api.web.pulls.drafts import Draft, draft_named
from api.web.pulls.writing.suggestions import block_for
from node.common.ports.errors import EditRefused

BUTTON = "suggest"
"""Its value is the name of a draft."""


async def for_script(req: PageRequest) -> Response:
    """The query has the fields that the button would send, except for the draft's text."""
    try:
        body = {"block": await block_for(req, _draft(dict(req.request.query_params)).replaced)}
    except EditRefused as refused:
        body = {"refusal": str(refused)}
    return JSONResponse(body, headers=GUARDS | {"cache-control": REVALIDATE})


async def added_to(req: PageRequest, fields: Fields) -> Fields:
    """Returns the form's fields, with the block at the end of the draft."""
    draft = _draft(fields)
    parts = draft.body.rstrip(), await block_for(req, draft.replaced)
    return {**fields, draft.name: "\n".join(filter(None, parts))}


def _draft(fields: Fields) -> Draft:
    draft = draft_named(fields.get(BUTTON, ""), fields)
    if draft is None:
        raise invalid_form()
    return draft
