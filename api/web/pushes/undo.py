"""The confirmation pages for restoring one ref, or all refs of a push, to their earlier values.
The list of pushes links to them."""

from collections.abc import Sequence
from functools import partial
from itertools import islice
from urllib.parse import urlencode

from starlette.responses import Response

from api.git.exchange import take_txn
from api.problems import problem
from api.web import forms
from api.web.forms import Fields, NotDone, SubmittedForm
from api.web.page_request import NotFound, Page, PageRequest
from node.common.tasks import offloaded
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.names import HIDDEN_PREFIX
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Right
from node.service.write.undo import NotRestored, restore_refs

REFS_MAX = 500
"""How many refs of a push one page lists and restores. The next visit lists the following ones."""


def link_for_ref(req: PageRequest, version: int, update: RefUpdate) -> str:
    """Returns the address that undoes an update, or an empty string if there is nothing to do."""
    if not (_may_restore(req, version) and _is_restorable(req, update)):
        return ""
    return f"{req.links('restore')}?{urlencode({'ref': update.ref, 'to': update.old})}"


def link_for_push(req: PageRequest, version: int, push: Request, listed: int) -> str:
    """Returns the address that undoes a push, unless the links of its first ``listed`` updates
    do as much with one click."""
    found = _restorable(req, push, 2) if _may_restore(req, version) else []
    if len(found) < 2 and all(each in push.updates[:listed] for each in found):
        return ""
    return f"{req.links('restore/push')}?{urlencode({'version': version, 'id': push.txn})}"


def _may_restore(req: PageRequest, version: int) -> bool:
    repository = req.register.repository
    archived = req.service.access.state.repository(repository).archived
    if archived or repository == ACCESS_REPOSITORY.key:
        return False
    return version > req.register.deleted_at_version and req.may(Right.WRITE, repository)


def _is_restorable(req: PageRequest, update: RefUpdate) -> bool:
    if update.old in (ZERO_OID, update.new) or is_candidate(update.ref):
        return False
    if is_metadata(update.ref) or update.ref.startswith(HIDDEN_PREFIX):
        return False
    return _current(req, update.ref) != update.old


def _restorable(req: PageRequest, push: Request, count: int) -> list[RefUpdate]:
    return list(islice((each for each in push.updates if _is_restorable(req, each)), count))


def _current(req: PageRequest, ref: RefName) -> Oid:
    found = req.register.refs.get(ref)
    return found.oid if found else ZERO_OID


async def _write(req: PageRequest, updates: Sequence[RefUpdate]) -> None:
    txn = take_txn(req.request.scope)
    with forms.refusals(req):
        try:
            outcome = await restore_refs(req.service.pushes, req.name, updates, req.by, txn)
        except NotRestored as error:
            raise problem("ref-not-restored", f"Not restored: {error}.") from error
        forms.check(req, outcome)


# ------------------------------------------------------------ one ref


async def ask(req: PageRequest) -> Page:
    return _page(req, SubmittedForm(req.request.query_params))


async def restore(req: PageRequest) -> Page | Response:
    """Restores the ref. The form includes the ref's value as shown to the user, so that a later
    push is not overwritten."""
    fields = await req.form()
    try:
        await _write(req, [_update(fields, fields.get("expected", ""))])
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


# ------------------------------------------------------------ a whole push


async def ask_for_push(req: PageRequest, typed: SubmittedForm = forms.UNSENT) -> Page:
    found = await _updates_of_push(req)
    listed = found[:REFS_MAX]
    reverts = _reverts(req, listed)
    return req.page(
        "restore_push.html",
        "Restore",
        status=typed.status,
        tab="pushes",
        typed=typed,
        version=_version(req),
        rows=[(each, link_for_ref(req, _version(req), each)) for each in listed],
        reverted={each.ref for each in reverts},
        more=len(found) > REFS_MAX,
        seen=forms.digest(reverts),
    )


async def restore_push(req: PageRequest) -> Page | Response:
    """Restores all the refs that the page has listed as unchanged since the push, or none."""
    fields = await req.form()
    found = await _updates_of_push(req)
    reverts = _reverts(req, found[:REFS_MAX])
    try:
        if reverts and fields.get("seen") != forms.digest(reverts):
            raise NotDone("Not restored: some of these refs have changed. Check the list.", 409)
        if reverts:
            await _write(req, reverts)
    except NotDone as why:
        return await ask_for_push(req, SubmittedForm(fields, why))
    has_more = len(found) > REFS_MAX
    return forms.redirect(
        f"{req.here}?{req.request.url.query}" if has_more else req.links("pushes")
    )


def _version(req: PageRequest) -> int:
    return req.number("version", 0, req.register.position.version)


async def _updates_of_push(req: PageRequest) -> list[RefUpdate]:
    """Returns one more than a page lists. Refs that have moved again come last."""
    if not _may_restore(req, _version(req)):
        raise NotFound
    for entry in await req.service.inspector.history(req.name, _version(req) - 1, 1):
        for push in entry.change.requests:
            if push.txn == req.query("id"):
                return await offloaded(push.updates, partial(_first_updates, req, push))
    raise NotFound


def _first_updates(req: PageRequest, push: Request) -> list[RefUpdate]:
    found = _restorable(req, push, len(push.updates))
    found.sort(key=lambda each: _current(req, each.ref) != each.new)
    return found[: REFS_MAX + 1]


def _reverts(req: PageRequest, updates: Sequence[RefUpdate]) -> list[RefUpdate]:
    """Leaves out the refs that have moved again, because their newer commits would be lost."""
    return [
        RefUpdate(each.ref, each.new, each.old)
        for each in updates
        if _current(req, each.ref) == each.new
    ]
