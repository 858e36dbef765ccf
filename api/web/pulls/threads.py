"""The threads on a pull request's lines (``pull_threads.html``), and the buttons that answer
them."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from markupsafe import Markup
from starlette.responses import Response

from api.shared.pulls import commits_of
from api.web.forms import redirect
from api.web.page_request import Page, PageRequest, invalid_form
from api.web.pulls import forms as pull_forms
from api.web.pulls import repeats, texts
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import Viewed
from api.web.pulls.writing import suggestions
from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.records.pulls.commits import Diff, Moved
from node.records.pulls.records import Anchor, Comment, Pull, Resolution, number_of_id
from node.records.pulls.suggestions import lines_of
from node.service.pulls.reads import head_tip
from node.service.workers.charsets import revealed, visible
from node.service.workers.html.rows import row_html, rows_of

BUTTONS = ("reply", "resolve", "reopen")
"""The names of a thread's buttons. Their value has the IDs of the thread and of its last
comment, because the first one may have been deleted."""
REPLY_FIELD = "body-reply-"
_ID_LENGTH_MAX = 16


@dataclass(frozen=True, slots=True)
class Thread:
    comments: Sequence[Comment]
    texts: Mapping[int, Sequence[suggestions.Part]]
    anchor: Anchor
    moved: Moved | None
    """Where its lines are in the diff that the page shows."""
    resolution: Resolution | None
    may_resolve: bool
    may_apply: bool
    """Whether the viewer may push to the branch. The thread's own state decides the rest."""
    excerpt: Markup
    """The rows that the first comment was written on, if the page has room for them."""

    @property
    def id(self) -> int:
        return self.comments[0].thread

    @property
    def review(self) -> int | None:
        """The review that began the thread."""
        return self.comments[0].review

    @property
    def created_ms(self) -> int:
        return self.comments[0].created_ms

    @property
    def is_outdated(self) -> bool:
        return self.moved is None

    @property
    def is_resolved(self) -> bool:
        return self.resolution is not None and self.resolution.is_resolved

    @property
    def field(self) -> str:
        """The name of the field for a reply."""
        return f"{REPLY_FIELD}{self.id}"

    @property
    def lines(self) -> str:
        if self.anchor.is_whole_file:
            return "the whole file"
        place = self.moved or self.anchor
        old = "old " if self.anchor.side == "LEFT" else ""
        if place.start_line:
            return f"{old}lines {place.start_line} to {place.line}"
        return f"{old}line {place.line}"


async def threads_of(
    req: PageRequest, view: Viewed, comments: Sequence[Comment], diff: Diff | None = None
) -> list[Thread]:
    """Groups the comments on lines, and follows them to ``diff``, or else to the present diff."""
    groups: dict[int, list[Comment]] = {}
    anchors: dict[int, Anchor] = {}
    for comment in await req.service.published.readable(req.register, req.by, comments):
        if comment.anchor:
            groups.setdefault(comment.thread, []).append(comment)
            anchors[comment.thread] = comment.anchor
    if not groups:
        return []

    places = await _followed(req, view, list(anchors.values()), diff)
    bodies = {each.id: each.body for group in groups.values() for each in group}
    html = await texts.rendered(req, view.pull, bodies)
    replaced = {
        each.id: lines
        for thread, group in groups.items()
        if (lines := lines_of(anchors[thread]))
        for each in group
    }
    parts = await suggestions.parts_of(req, html, replaced)
    hunks = {thread: anchor.hunk for thread, anchor in anchors.items() if anchor.hunk}
    excerpts = await asyncio.to_thread(texts.fitted, req, hunks, lambda each: _excerpt(hunks[each]))
    resolutions = {each.thread: each for each in view.pull.resolutions}
    viewer = view.viewer
    has_head = view.pull.is_open and head_tip(req.register, view.pull) is not None
    may_apply = has_head and viewer.may_push(view.pull)

    def may_resolve(first: Comment) -> bool:
        has_begun = first.id == first.thread and viewer.wrote(first.author)
        is_writer = viewer.may_change(view.pull.head, view.pull.base)
        return is_writer or viewer.may_edit(view.pull) or (viewer.may_comment and has_begun)

    return [
        Thread(
            group,
            parts,
            anchors[thread],
            moved,
            resolutions.get(thread),
            may_resolve(group[0]),
            may_apply,
            excerpts.get(thread, Markup()),
        )
        for (thread, group), moved in zip(groups.items(), places, strict=True)
    ]


def _excerpt(hunk: str) -> Markup:
    _, *rows = rows_of(hunk.split("\n"))
    return Markup("".join(row_html(row, visible(revealed(row.text))) for row in rows))


async def _followed(
    req: PageRequest, view: Viewed, anchors: Sequence[Anchor], diff: Diff | None
) -> Sequence[Moved | None]:
    """Asks with the merge base, so the answer stays cached when the base branch moves."""
    commits = commits_of(req)
    pull = view.pull
    with suppress(EditRefused):  # the request's commits are gone
        if diff is None:
            fork = await commits.fork(req.register, pull.base_oid, pull.head_oid)
            diff = Diff(fork, pull.head_oid)
        if diff.fork:
            return await commits.follow(req.register, Oid(diff.fork), diff.head, anchors)
    return [None] * len(anchors)


async def change(req: PageRequest) -> Page | Response:
    """Takes the form of one thread in the conversation, or that of its suggestions."""
    return await pull_forms.submit(req, {"thread": _answer_in_conversation, "apply": _apply})


async def _apply(req: PageRequest, form: PullForm) -> Response:
    await suggestions.apply(req, form)
    return redirect(f"{req.links.pull(int(req.parts['number']))}#merge")


async def _answer_in_conversation(req: PageRequest, form: PullForm) -> Response:
    thread = await answer(req, form)
    return redirect(f"{req.links.pull(int(req.parts['number']))}#thread-{thread}")


async def answer(req: PageRequest, form: PullForm) -> int:
    """Does what a thread's button asks, and returns the thread's ID.
    Every button first sends the reply that was typed in that thread."""
    reviews = req.service.pulls.reviews
    number = int(req.parts["number"])
    button = next((name for name in BUTTONS if name in form.fields), "")
    thread, _, last = form.get(button).partition("-")
    if not (_is_id(thread, number) and _is_id(last, number)):
        raise invalid_form()

    body = form.get(REPLY_FIELD + thread)
    if body.strip() or button == "reply":
        await repeats.check_texts(form, {repeats.in_thread(int(thread)): body})
        await form.write(partial(reviews.reply, number=number, to=int(last), body=body))
    if button != "reply":
        is_resolved = button == "resolve"

        def holds(pull: Pull) -> bool:
            resolution = pull.resolution(int(thread))
            return bool(resolution and resolution.is_resolved) == is_resolved

        await form.write(lambda caller: reviews.resolve(caller, int(last), is_resolved), holds)
    return int(thread)


def _is_id(text: str, number: int) -> bool:
    is_number = text.isascii() and text.isdigit() and len(text) <= _ID_LENGTH_MAX
    return is_number and number_of_id(int(text)) == number
