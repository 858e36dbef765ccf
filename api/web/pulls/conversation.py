"""A request's conversation, with its merge box, and the forms that are on that page."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Literal, NamedTuple

from starlette.responses import Response

from api.web.forms import UNSENT, SubmittedForm, redirect
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls import merge_box
from api.web.pulls.forms import PullForm
from api.web.pulls.texts import rendered
from api.web.pulls.threads import Thread, threads_of
from api.web.pulls.viewed import number_of, pull_page, viewed
from node.pulls.records import Comment, Pull, Review
from node.service.pulls.requests import Changes

LOOP_COMMENTS_MAX = 30
"""A longer conversation is rendered in a thread."""


class Entry(NamedTuple):
    """One step of the conversation."""

    id: int
    comment: Comment | None = None
    """A comment, the text of ``review``, or the reason why ``dismissed`` was dismissed."""
    review: Review | None = None
    dismissed: Review | None = None
    thread: Thread | None = None


async def show(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    view = await viewed(req)
    pull = view.pull
    ids = {entry.id for entry in pull.comments}
    comments = await req.service.pulls.reader.store.comments(req.register, view.stored, ids)
    texts = await rendered(req, {0: pull.body or "", **{each.id: each.body for each in comments}})
    render = partial(
        pull_page,
        req,
        view,
        "pull_conversation.html",
        "conversation",
        status=typed.status,
        entries=_entries(pull, comments, await threads_of(req, view, comments)),
        texts=texts,
        box=await merge_box.box_of(req, view),
        typed=typed,
    )
    return render() if len(comments) <= LOOP_COMMENTS_MAX else await asyncio.to_thread(render)


def _entries(pull: Pull, comments: Sequence[Comment], threads: Sequence[Thread]) -> list[Entry]:
    """IDs grow with every write, so they give the order whatever the nodes' clocks say."""
    by_id = {each.id: each for each in comments}
    dismissed = {each.dismissal.comment: each for each in pull.reviews if each.dismissal}
    entries = [Entry(each.id, by_id.get(each.id), review=each) for each in pull.reviews]
    entries += [Entry(at, by_id.get(at), dismissed=each) for at, each in dismissed.items()]
    entries += [Entry(each.id, thread=each) for each in threads]
    entries += [
        Entry(each.id, each)
        for each in comments
        if each.kind == "conversation" and each.id not in dismissed
    ]
    return sorted(entries, key=lambda entry: entry.id)


async def change(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, _CHANGES, _show_refusal)


async def _show_refusal(req: PageRequest, typed: SubmittedForm) -> Page:
    """Shows a refusal in the merge box. A form that the page may no longer have is given back."""
    assert typed.why is not None
    if typed.fields["do"] not in merge_box.CHANGES:
        raise typed.why
    return await show(req, typed)


async def _comment(req: PageRequest, form: PullForm) -> Response:
    reviews = req.service.pulls.reviews
    number = number_of(req)
    done = await form.write(lambda caller: reviews.comment(caller, number, form.get("body")))
    return redirect(f"{req.links.pull(number)}#issuecomment-{done.id}")


async def _set_state(
    state: Literal["open", "closed"], req: PageRequest, form: PullForm
) -> Response:
    """The state changes first, because it is the likelier write to be refused."""
    requests = req.service.pulls.requests
    await form.write(lambda caller: requests.edit(caller, number_of(req), Changes(state=state)))
    if form.get("body").strip():
        await _comment(req, form)
    return merge_box.back(req)


async def _dismiss(req: PageRequest, form: PullForm) -> Response:
    reviews = req.service.pulls.reviews
    named = form.get("review")
    review = int(named) if named.isascii() and named.isdigit() and len(named) < 20 else 0
    reason = form.get("body")
    await form.write(lambda caller: reviews.dismiss(caller, number_of(req), review, reason))
    return merge_box.back(req)


_CHANGES: dict[str, pull_forms.Change] = {
    "comment": _comment,
    "close": partial(_set_state, "closed"),
    "reopen": partial(_set_state, "open"),
    "dismiss": _dismiss,
    **merge_box.CHANGES,
}
