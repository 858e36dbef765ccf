"""The confirmation page for restoring a ref to an earlier value.
The list of pushes links to this page."""

from starlette.responses import Response

from api.git.exchange import take_txn
from api.problems import problem
from api.web import forms
from api.web.forms import Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.service.write.undo import NotRestored, restore_ref


async def ask(req: PageRequest) -> Page:
    return _page(req, SubmittedForm(req.request.query_params))


async def restore(req: PageRequest) -> Page | Response:
    """Restores the ref. The form includes the ref's value as shown to the user, so that a later
    push is not overwritten."""
    fields = await req.form()
    update = _update(fields, fields.get("expected", ""))
    try:
        with forms.refusals(req):
            try:
                forms.check(
                    req,
                    await restore_ref(
                        req.service.pushes, req.name, update, req.by, take_txn(req.request.scope)
                    ),
                )
            except NotRestored as error:
                raise problem("ref-not-restored", f"Not restored: {error}.") from error
    except NotDone as why:
        return _page(req, SubmittedForm(fields, why))
    return forms.redirect(req.links("pushes"))


def _page(req: PageRequest, typed: SubmittedForm) -> Page:
    current = req.register.refs.get(RefName(typed.fields.get("ref", "")))
    update = _update(typed.fields, current.oid if current else ZERO_OID)
    return req.page(
        "restore.html",
        "Restore",
        status=typed.status,
        tab="pushes",
        typed=typed,
        update=update,
        current=current,
    )


def _update(fields: Fields, old: str) -> RefUpdate:
    """Builds the ref update from the form. Raises ``NameRefused``."""
    return RefUpdate(RefName(fields.get("ref", "")), Oid(old), Oid(fields.get("to", "")))
