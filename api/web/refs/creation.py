"""The page that creates a branch or a tag."""

from starlette.responses import Response

from api.shared.jobs import run_page
from api.shared.revisions import branches, default_branch
from api.web import forms
from api.web.browse.contents import resolved
from api.web.forms import UNSENT, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.forms import PullForm
from api.web.refs.offers import PREFIXES, on_no_ref
from api.web.refs.writes import push_once
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.names import NameRefused, check_writable_ref
from node.service.workers.revisions import FULL_ID


async def ask(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    kind = req.parts["kind"]
    return req.page(
        "ref_new.html",
        f"New {kind}",
        status=typed.status,
        tab="refs",
        typed=typed,
        kind=kind,
        fields={"from": req.query("from") or default_branch(req.register), **typed.fields},
        branches=branches(req.register),
    )


async def create(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"create": _create}, ask)


async def _create(req: PageRequest, form: PullForm) -> Response:
    kind = req.parts["kind"]
    name = form.get("name").strip()

    async def decide() -> RefUpdate:
        ref = new_ref(kind, name)
        if ref in req.register.refs:
            raise NotDone(f"Not done: the {kind} {name} exists already.", 409, "name")
        return RefUpdate(ref, ZERO_OID, await start_of(req, form.get("from")))

    await push_once(form, decide)
    return forms.redirect(req.links.at(PREFIXES[kind] + name).to("files"))


def new_ref(kind: str, name: str, at: str = "name") -> RefName:
    """Also refuses the names that ``git branch`` and ``git tag`` refuse, although a push may have
    them, and those that a commit's ID would hide. Raises ``NotDone`` for the field ``at``."""
    if name == "HEAD" or name.startswith(("-", "refs/")) or FULL_ID.fullmatch(name):
        rule = "cannot be HEAD or a commit's ID, or begin with - or refs/"
        raise NotDone(f"Not done: a {kind}'s name {rule}.", at=at)
    try:
        return check_writable_ref(PREFIXES[kind] + name)
    except NameRefused as error:
        raise NotDone(f"Not done: {error}.", at=at) from error


async def start_of(req: PageRequest, typed: str) -> Oid:
    """Returns the commit at which a new ref begins. Raises ``NotDone``."""
    rev = await resolved(req, typed.strip())
    oid = rev.oid and (await run_page(req, "archive", rev)).oid
    if not oid:
        raise NotDone(f"Not done: there is no branch, tag or commit {typed[:200]}.", at="from")
    if not await req.service.published.is_on_ref(req.register, Oid(oid)):
        raise NotDone(f"Not done: {on_no_ref(oid)}", at="from")
    return Oid(oid)
