"""The page that deletes a branch or a tag. Afterwards, the same page offers to restore it."""

from contextlib import suppress

from starlette.responses import Response

from api.shared.pulls import commits_of
from api.shared.releases import visible_releases
from api.web import forms
from api.web.forms import UNSENT, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.forms import PullForm
from api.web.pushes.undo import link_for_ref
from api.web.refs.offers import why_kept
from api.web.refs.writes import push_once
from node.common.ports.errors import Busy, EditRefused
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.service.write.undo import reflog

PULLS_SHOWN = 10


async def ask(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    register = req.register
    ref = _ref(req)
    kind, _, name = req.parts["ref"].partition("/")
    noun = "branch" if kind == "heads" else "tag"
    found = register.refs.get(ref)
    if found is None:
        return await _gone(req, noun, name)

    pulls = []
    release = None
    if noun == "branch":
        opened = await req.service.pulls.reader.open_summaries(register)
        pulls = sorted(each.number for each in opened if name in (each.head, each.base))
    else:
        published = (each for each in await visible_releases(req) if not each.draft)
        release = next((each for each in published if each.tag == name), None)
    return req.page(
        "ref_delete.html",
        f"Delete the {noun}",
        status=typed.status,
        tab="refs",
        typed=typed,
        ref=ref,
        noun=noun,
        name=name,
        found=found,
        why_kept=why_kept(req, [ref]).get(ref),
        is_merged=await _is_merged(req, found.peeled or found.oid),
        pulls=pulls[:PULLS_SHOWN],
        pull_count=len(pulls),
        release=release,
    )


async def delete(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"delete": _delete}, ask)


async def _delete(req: PageRequest, form: PullForm) -> Response:
    """The form names the value that its page has shown, so no later push is lost."""
    ref = _ref(req)

    async def decide() -> RefUpdate:
        found = req.register.refs.get(ref)
        if found is None or found.oid != form.get("expected"):
            raise EditRefused("it has changed since you were asked. Check this, and confirm again")
        if why := why_kept(req, [ref]).get(ref):
            raise EditRefused(f"it is {why}")
        return RefUpdate(ref, found.oid, ZERO_OID)

    await push_once(form, decide)
    return forms.redirect(req.here)


def _ref(req: PageRequest) -> RefName:
    return RefName(f"refs/{req.parts['ref']}")


async def _gone(req: PageRequest, noun: str, name: str) -> Page:
    version = req.register.position.version
    entries, _ = await reflog(req.service.inspector, req.register, _ref(req), version, 1)
    last = next((each for each in entries[:1] if each.update.deletes), None)
    return req.page(
        "ref_deleted.html",
        "Deleted" if last else "Not found",
        status=200 if last else 404,
        tab="refs",
        noun=noun,
        name=name,
        last=last,
        restore=last and link_for_ref(req, last.version, last.update),
    )


async def _is_merged(req: PageRequest, oid: Oid) -> bool | None:
    """Whether the default branch has the commit, or ``None`` if that cannot be told."""
    default = req.register.refs.get(req.register.head)
    with suppress(Busy, EditRefused):
        if default:
            return await commits_of(req).fork(req.register, default.oid, oid) == oid
    return None
