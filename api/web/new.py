"""The form that creates a repository.
It carries an idempotency key, so submitting it twice creates only one repository."""

import re
import secrets
from heapq import merge
from itertools import islice

from starlette.responses import Response

from api.web import forms
from api.web.forms import NotDone, SubmittedForm, Unconfirmed
from api.web.page_request import Page, PageRequest
from node.common.ports.errors import RepositoryAbsent
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import OwnerId
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.records.access.rules import CLUSTER, Creation, Right, Ruling
from node.records.access.terms import Term
from node.service.read.reads import Consistency

_KEY = re.compile(r"[0-9a-f]{32}")


async def ask(req: PageRequest) -> Page:
    return _form(req, SubmittedForm())


async def create(req: PageRequest) -> Page | Response:
    fields = dict(await req.form())
    try:
        name = await _create(req, fields)
    except Unconfirmed as question:
        return question.page
    except NotDone as why:
        return _form(req, SubmittedForm(fields, why))
    return forms.redirect(f"{req.root}/{name}")


def owners(req: PageRequest) -> list[str]:
    """Returns the owners under which the viewer may create repositories.
    Cluster admins may also use any other owner."""
    state = req.service.access.state
    me = req.who.holder
    own = (me, *state.groups_of(me)) if state.user(me) else ()
    judge = req.service.access.judge
    return [
        name
        for name in dict.fromkeys((*own, *state.owners_naming(own)))
        if judge(req.by, Right.ADMIN, Creation(OwnerId(name))).answer is Ruling.ALLOWED
    ]


def may_create(req: PageRequest) -> bool:
    return req.may(Right.ADMIN, CLUSTER) or bool(owners(req))


def _form(req: PageRequest, typed: SubmittedForm) -> Page:
    if not may_create(req):
        return req.page("new_refused.html", "New repository", status=403)
    own = owners(req)
    anywhere = req.may(Right.ADMIN, CLUSTER)
    key = typed.fields.get("key", "")
    kinds = (
        req.service.access.state.names(Term.KIND, kind) for kind in ("user", "group") if anywhere
    )
    others = [name for name in islice(merge(*kinds), forms.ROWS_MAX) if name not in own]
    return req.page(
        "new.html",
        "New repository",
        status=typed.status,
        typed=typed,
        owners=[*own, *others][: forms.ROWS_MAX],
        owner=req.query("owner") or next(iter(own), ""),
        anywhere=anywhere,
        formats=[each.value for each in ObjectFormat],
        key=key if _KEY.fullmatch(key) else secrets.token_hex(16),
    )


async def _create(req: PageRequest, fields: dict[str, str]) -> RepositoryName:
    """Creates the repository, or raises ``NotDone``.
    Deletes the idempotency key from ``fields`` if a retry needs a new key."""
    key = fields.get("key", "")
    about = forms.about_in(fields)
    if not _KEY.fullmatch(key):
        raise NotDone("Not done: the form data was incomplete. Submit the form again.")
    with forms.refusals(req, "branch"):
        head = forms.branch_in(fields)
    try:
        object_format = (
            ObjectFormat.parse(fields["object_format"]) if fields.get("object_format") else None
        )
    except ValueError as error:
        raise NotDone(f"Not done: {error}.", 422, "object_format") from error
    with forms.refusals(req, "name"):
        name = RepositoryName.new(
            f"{fields.get('owner', '').strip()}/{fields.get('name', '').strip()}"
        )
        await req.service.access.try_refresh()
        warning = forms.unknown_owner(req, name)
        used = await req.service.names.why_used(name, by=req.by)
        if warning or used:
            message = "Whoever gets that name later will own the repository." if warning else ""
            forms.confirm(req, fields, f"Create {name}", message, warning=warning, used=used)
        outcome = await req.service.names.create(
            name, by=req.by, head=head, key=key, object_format=object_format, reuse_name=bool(used)
        )
        made = outcome.change
        differs = made and (
            made.requests[0].head != head or made.chosen_format not in (None, object_format)
        )
        if outcome.kind is OutcomeKind.REJECTED or differs:
            del fields["key"]
            raise NotDone(
                f"Not done: {name} exists already (names are case-insensitive). "
                "Choose another name.",
                409,
                "name",
            )
        forms.check(req, outcome)
    try:
        with forms.refusals(req):
            await _describe(req, name, about)
    except RepositoryAbsent:
        del fields["key"]
        raise NotDone(
            f"{name} was created with this form and was then deleted. "
            "Submit the form again to recreate it.",
            409,
        ) from None
    except NotDone as why:
        raise NotDone(
            f"{name} was created, but its description was not saved. {why.message}",
            why.status,
            push=why.push,
        ) from why
    return name


async def _describe(req: PageRequest, name: RepositoryName, about: str) -> None:
    """Sets the description only if there is none, so that a late resubmission cannot overwrite a
    newer description."""
    access = req.service.access
    found = await access.resolve(name, req.by)
    await req.service.reads.require_exists(found, Consistency.LINEARIZABLE, client=req.client)
    record = str(found).lower()
    if about and not access.open and not access.state.named(record).about:
        forms.check(req, await req.service.edits.edit(req.by, {record: {"about": about}}))
        await access.try_refresh()  # the next page must show the new description
