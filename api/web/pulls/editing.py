"""The pages that change a request's title, description and base, or one of its comments."""

from hashlib import sha256

from msgspec import UNSET
from starlette.responses import Response

from api.web.forms import UNSENT, SubmittedForm, redirect
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.choices import branch_names
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import number_of, pull_page, viewed
from node.pulls.errors import PullAbsent
from node.pulls.records import number_of_id
from node.service.pulls.requests import Changes
from node.service.pulls.reviews import Kind

_ANCHORS = {"conversation": "issuecomment-", "line": "discussion_r", "review": "pullrequestreview-"}


async def ask(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    view = await viewed(req)
    pull = view.pull
    fields = {"title": pull.title, "body": pull.body or "", "base": pull.base}
    fields |= {f"shown-{name}": _digest(value) for name, value in fields.items()}
    return pull_page(
        req,
        view,
        "pull_edit.html",
        "conversation",
        status=typed.status,
        typed=typed,
        fields={**fields, **typed.fields},
        branches=branch_names(req.register),
    )


async def save(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"save": _save}, ask)


async def _save(req: PageRequest, form: PullForm) -> Response:
    """Sends only the fields that the viewer has changed, so that no other edit is undone."""
    changed = {
        name: form.get(name)
        for name in ("title", "body", "base")
        if name in form.fields and _digest(form.get(name)) != form.get(f"shown-{name}")
    }
    changes = Changes(changed.get("title"), changed.get("body", UNSET), changed.get("base"))
    number = number_of(req)
    await form.write(lambda caller: req.service.pulls.requests.edit(caller, number, changes))
    return redirect(req.links.pull(number))


def _digest(text: str) -> str:
    """A browser sends a text back with its own kind of line break."""
    lines = text.replace("\r\n", "\n").replace("\r", "\n")
    return sha256(lines.encode(errors="replace")).hexdigest()[:16]


async def ask_comment(req: PageRequest) -> Page:
    view = await viewed(req)
    identifier = _comment_id(req)
    found = await req.service.pulls.reader.store.comments(req.register, view.stored, [identifier])
    if not found:
        raise PullAbsent(f"there is no comment {identifier}")
    (comment,) = found
    back = _address_of(req, comment.kind)
    return pull_page(req, view, "pull_comment.html", "conversation", comment=comment, back=back)


async def save_comment(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"save": _save_comment, "delete": _delete_comment})


async def _save_comment(req: PageRequest, form: PullForm) -> Response:
    reviews = req.service.pulls.reviews
    identifier = _comment_id(req)
    body = form.get("body")
    if form.get("kind") == "review":
        await form.write(lambda by: reviews.set_text(by, number_of(req), identifier, body))
    else:
        await form.write(lambda by: reviews.edit_comment(by, identifier, _kind_in(form), body))
    return redirect(_address_of(req, form.get("kind")))


async def _delete_comment(req: PageRequest, form: PullForm) -> Response:
    reviews = req.service.pulls.reviews
    identifier = _comment_id(req)
    if form.get("kind") == "review":
        await form.write(lambda by: reviews.set_text(by, number_of(req), identifier, ""))
    else:
        await form.write(lambda by: reviews.delete_comment(by, identifier, _kind_in(form)))
    return redirect(req.links.pull(number_of(req)))


def _comment_id(req: PageRequest) -> int:
    identifier = int(req.parts["comment"])
    if number_of_id(identifier) != number_of(req):
        raise PullAbsent(f"there is no comment {identifier}")
    return identifier


def _kind_in(form: PullForm) -> Kind:
    return "line" if form.get("kind") == "line" else "conversation"


def _address_of(req: PageRequest, kind: str) -> str:
    return f"{req.links.pull(number_of(req))}#{_ANCHORS.get(kind, '')}{_comment_id(req)}"
