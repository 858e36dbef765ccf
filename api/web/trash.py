"""Deleted repositories that the viewer may undelete.
The web UI cannot erase them; the command line can."""

from datetime import UTC, datetime

from starlette.responses import Response

from api.web import forms
from api.web.forms import ROWS_MAX, UNSENT, Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from node.common.ports.errors import RepositoryAbsent
from node.protocol.model.names import RepositoryName, check_repo_id


async def show(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    rows = await req.service.names.trash(req.by, req.query("after"), ROWS_MAX + 1)
    return req.page(
        "trash.html",
        "Trash",
        status=typed.status,
        typed=typed,
        rows=rows[:ROWS_MAX],
        more=len(rows) > ROWS_MAX,
        days=req.service.access.state.lists.trash_days,
        at=lambda ms: datetime.fromtimestamp(ms / 1000, UTC),
    )


async def undelete(req: PageRequest) -> Page | Response:
    return await forms.submit(req, {"": _undelete}, show)


async def _undelete(req: PageRequest, fields: Fields) -> Response:
    """Undeletes a repository.
    The user must re-enter the sign-in token, because the repository's access rights return too."""
    repository = check_repo_id(fields.get("id", ""))
    name = RepositoryName.new(fields.get("name", "").strip())
    message = (
        "Its settings are restored too. Grants, tokens, deploy keys, CI jobs, "
        "webhooks and push mirrors are restored only for the same owner."
    )
    warning = forms.unknown_owner(req, name)
    used = await req.service.names.why_used(name, by=req.by, taker=repository)
    forms.confirm(req, fields, f"Undelete {name}", message, opens=True, warning=warning, used=used)
    try:
        outcome = await req.service.names.undelete(
            repository, name, by=req.by, reuse_name=bool(used)
        )
        forms.check(req, outcome)
    except RepositoryAbsent:
        raise NotDone("Not done: the repository is no longer in the trash.", 404) from None
    return forms.redirect(f"{req.root}/{name}")
