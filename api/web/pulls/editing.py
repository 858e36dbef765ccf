"""The pages that change a pull request's title, description and base, or one of its comments."""

from collections.abc import Iterable, Mapping

from msgspec import UNSET
from starlette.responses import Response

from api.web.forms import UNSENT, Fields, SubmittedForm, redirect
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls.choices import branch_names
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import number_of, pull_page, viewed
from node.records.access.rules import Right
from node.records.pulls.errors import PullAbsent
from node.records.pulls.records import Pull, number_of_id
from node.records.pulls.stale import fingerprint
from node.service.pulls.requests import Changes, editable_fields
from node.service.pulls.reviews import Kind

_ANCHORS = {"conversation": "issuecomment-", "line": "discussion_r", "review": "pullrequestreview-"}


async def ask(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    view = await viewed(req)
    if not view.viewer.may_edit(view.pull):
        await req.service.access.require(req.by, Right.WRITE, req.name)
    fields, unseen = _edit_form(editable_fields(view.pull), typed)
    return pull_page(
        req,
        view,
        "pull_edit.html",
        "conversation",
        status=typed.status,
        typed=typed,
        fields=fields,
        unseen=unseen,
        branches=branch_names(req.register),
    )


def _edit_form(present: Mapping[str, str], typed: SubmittedForm) -> tuple[Fields, Fields]:
    """Returns a form's fields, and the present values that the viewer's changes would replace
    unseen. The page prints those, so the form that it gives back may replace them."""
    changed = _changed(typed.fields, present)
    unseen = {
        name: present[name]
        for name in changed
        if typed.fields.get(f"shown-{name}") != fingerprint(present[name])
    }
    shown = {f"shown-{name}": fingerprint(value) for name, value in present.items()}
    return {**present, **changed, **shown}, unseen


def _changed(fields: Fields, names: Iterable[str]) -> dict[str, str]:
    return {
        name: fields[name]
        for name in names
        if name in fields and fingerprint(fields[name]) != fields.get(f"shown-{name}")
    }


async def save(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, {"save": _save}, _after_refusal(ask))


def _after_refusal(show: pull_forms.Show) -> pull_forms.Show:
    """The edit that has caused the refusal may be newer than what this request has read."""

    async def show_present(req: PageRequest, typed: SubmittedForm) -> Page:
        await req.read_again()
        return await show(req, typed)

    return show_present


async def _save(req: PageRequest, form: PullForm) -> Response:
    """Sends only the fields that the viewer has changed, so that no other edit is undone."""
    changed = _changed(form.fields, ("title", "body", "base"))
    changes = Changes(
        title=changed.get("title"),
        body=changed.get("body", UNSET),
        base=changed.get("base"),
        seen={name: form.get(f"shown-{name}") for name in changed},
    )
    number = number_of(req)
    await form.write(
        lambda caller: req.service.pulls.requests.edit(caller, number, changes),
        lambda pull: not _is_as_shown(pull, changes.seen),
    )
    return redirect(req.links.pull(number))


def _is_as_shown(pull: Pull, seen: Mapping[str, str]) -> bool:
    present = editable_fields(pull)
    return all(fingerprint(present[name]) == shown for name, shown in seen.items())


async def ask_comment(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    """With ``?delete=1``, and for an admin who is not the author, asks whether to delete it."""
    view = await viewed(req)
    identifier = _comment_id(req)
    found = await req.service.pulls.reader.store.comments(req.register, view.stored, [identifier])
    if not found:
        raise typed.why or PullAbsent(f"there is no comment {identifier}")
    (comment,) = found
    is_own = view.viewer.may_comment and view.viewer.wrote(comment.author)
    if typed.why and not is_own:  # this page would not give the text back
        raise typed.why
    fields, unseen = _edit_form({"body": comment.body}, typed)
    return pull_page(
        req,
        view,
        "pull_comment.html",
        "conversation",
        status=typed.status,
        typed=typed,
        comment=comment,
        is_own=is_own,
        is_editing=is_own and not req.query("delete") and typed.fields.get("do") != "delete",
        fields=fields,
        unseen=unseen,
        back=_address_of(req, comment.kind),
    )


async def save_comment(req: PageRequest) -> Page | Response:
    changes = {"save": _save_comment, "delete": _delete_comment}
    return await pull_forms.submit(req, changes, _after_refusal(ask_comment))


async def _save_comment(req: PageRequest, form: PullForm) -> Response:
    reviews = req.service.pulls.reviews
    identifier = _comment_id(req)
    body = form.get("body")
    seen = form.get("shown-body")
    if form.get("kind") == "review":
        await form.write(lambda by: reviews.set_text(by, number_of(req), identifier, body, seen))
    else:
        await form.write(
            lambda by: reviews.edit_comment(by, identifier, _kind_in(form), body, seen)
        )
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
