"""A pull request's conversation, with its merge box, and the forms that are on that page."""

import asyncio
import heapq
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from starlette.responses import Response

from api.web import static
from api.web.autolinks import for_reader
from api.web.forms import UNSENT, SubmittedForm, redirect
from api.web.page_request import Page, PageRequest
from api.web.pulls import forms as pull_forms
from api.web.pulls import merge_box, repeats, waiting
from api.web.pulls.events import events_of
from api.web.pulls.forms import PullForm
from api.web.pulls.owners_file import flaws_of
from api.web.pulls.texts import rendered
from api.web.pulls.threads import Thread, threads_of
from api.web.pulls.viewed import number_of, pull_page, viewed
from node.records.pulls.events import Event
from node.records.pulls.records import Comment, Pull, Review
from node.service.pulls.cross_references import CrossReference, Found
from node.service.pulls.requests import Changes

LOOP_COMMENTS_MAX = 30
"""A longer conversation is rendered in a thread."""


class Entry(NamedTuple):
    """One step of the conversation."""

    id: int
    at_ms: int
    comment: Comment | None = None
    """A comment, the text of ``review``, or the reason why ``dismissed`` was dismissed."""
    review: Review | None = None
    dismissed: Review | None = None
    thread: Thread | None = None
    event: Event | None = None
    reference: CrossReference | None = None


async def show(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    view = await viewed(req)
    pull = view.pull
    ids = {entry.id for entry in pull.comments}
    comments = await req.service.pulls.reader.store.comments(req.register, view.stored, ids)
    bodies = {each.id: each.body for each in comments if each.kind != "line"}
    texts = await rendered(req, pull, {0: pull.body or "", **bodies})
    happened = await events_of(req, pull)
    written = _entries(pull, comments, await threads_of(req, view, comments))
    later = await _later_mentions(req, pull)
    entries = _with_events(written, happened.events, later.references)
    awaited = await waiting.waiting_for(req, [view.stored], waiting.SHOWN_MAX)
    render = partial(
        pull_page,
        req,
        view,
        "pull_conversation.html",
        "conversation",
        status=typed.status,
        entries=entries,
        happened=happened,
        later=later,
        texts=texts,
        box=await merge_box.box_of(req, view),
        flaws=await flaws_of(req, pull),
        waiting=awaited.get(pull.number),
        may_mark=waiting.may_mark_as_done(req),
        typed=typed,
        script=req.root + static.address("conversation.js"),
    )
    is_short = len(comments) + len(happened.events) <= LOOP_COMMENTS_MAX
    return render() if is_short else await asyncio.to_thread(render)


def _entries(pull: Pull, comments: Sequence[Comment], threads: Sequence[Thread]) -> list[Entry]:
    """IDs grow with every write, so they give the order whatever the nodes' clocks say."""
    by_id = {each.id: each for each in comments}
    dismissed = {each.dismissal.comment for each in pull.reviews if each.dismissal}
    entries = [
        Entry(each.id, each.at_ms, by_id.get(each.id), review=each) for each in pull.all_reviews
    ]
    for review in pull.reviews:
        if done := review.dismissal:
            reason = by_id.get(done.comment)
            entries.append(Entry(done.comment, done.at_ms, reason, dismissed=review))
    entries += [Entry(each.id, each.created_ms, thread=each) for each in threads]
    entries += [
        Entry(each.id, each.created_ms, each)
        for each in comments
        if each.kind == "conversation" and each.id not in dismissed
    ]
    return sorted(entries, key=lambda entry: entry.id)


async def _later_mentions(req: PageRequest, pull: Pull) -> Found:
    """An autolink may have taken ``#12`` for another tracker's issues."""
    if any(prefix == "#" for prefix, _ in for_reader(req)):
        return Found()
    return await req.service.pulls.cross_references.of(req.register, pull.number)


def _with_events(
    entries: Sequence[Entry], events: Sequence[Event], references: Sequence[CrossReference]
) -> list[Entry]:
    """Events have no IDs. Each list keeps its own order, and only their times interleave them."""
    others = (Entry(0, each.at_ms, event=each) for each in events)
    by_time = sorted(references, key=lambda each: each.at_ms)
    mentions = (Entry(0, each.at_ms, reference=each) for each in by_time)
    return list(heapq.merge(others, entries, mentions, key=lambda entry: entry.at_ms))


async def change(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(req, _CHANGES, _show_refusal)


async def _show_refusal(req: PageRequest, typed: SubmittedForm) -> Page:
    """Shows a refusal in the merge box. A form that the page may no longer have is given back."""
    assert typed.why is not None
    if typed.fields["do"] not in merge_box.CHANGES:
        raise typed.why
    return await show(req, typed)


async def _comment(req: PageRequest, form: PullForm) -> Response:
    await repeats.check_texts(form, {repeats.CONVERSATION: form.get("body")})
    return await _write_comment(req, form)


async def _write_comment(req: PageRequest, form: PullForm) -> Response:
    reviews = req.service.pulls.reviews
    number = number_of(req)
    done = await form.write(lambda caller: reviews.comment(caller, number, form.get("body")))
    return redirect(f"{req.links.pull(number)}#issuecomment-{done.id}")


async def _close(req: PageRequest, form: PullForm) -> Response:
    return await _set_state(req, form, Changes(state="closed"))


async def _reopen(req: PageRequest, form: PullForm) -> Response:
    """The form names a head if the branch was deleted, and another base if the base was."""
    if form.get("head"):
        await merge_box.restore_branch(req, form)
    return await _set_state(req, form, Changes(state="open", base=form.get("base") or None))


async def _set_state(req: PageRequest, form: PullForm, changes: Changes) -> Response:
    """The state changes first, because it is the likelier write to be refused."""
    requests = req.service.pulls.requests
    await repeats.check_texts(form, {repeats.CONVERSATION: form.get("body")})
    await form.write(
        lambda caller: requests.edit(caller, number_of(req), changes),
        lambda pull: pull.state in (changes.state, "merged"),
    )
    if form.get("body").strip():
        await _write_comment(req, form)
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
    "close": _close,
    "reopen": _reopen,
    "dismiss": _dismiss,
    "done": waiting.mark_as_done,
    **merge_box.CHANGES,
}
