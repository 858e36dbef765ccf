"""Recognizes a text or a verdict that its author has sent before, but from another page.

A form's key covers only the page that it came from (``forms.py``). After Back, a browser may fill
a fresh page with the text that it has just sent.
"""

from collections.abc import Mapping

from api.web.forms import Unconfirmed
from api.web.page_request import Page
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import Viewer, number_of
from node.records.pulls.commits import Diff
from node.records.pulls.records import Comment, Pull, Review

COMMENTS_SEARCHED = 200

Where = tuple[object, ...]
CONVERSATION: Where = ()


def of_review(head: str) -> Where:
    return ("review", head)


def in_thread(thread: int) -> Where:
    return ("thread", thread)


def on_line(head: str, path: str, side: str, line: int | None) -> Where:
    return ("line", head, path, side, line)


async def check_texts(form: PullForm, texts: Mapping[Where, str]) -> None:
    """Raises ``Unconfirmed`` if one of the texts is the last that its author has written there."""
    req = form.req
    store = req.service.pulls.reader.store
    stored = await store.get(req.register, number_of(req))
    if form.get("again") or form.has_written(stored.pull):
        return
    viewer = Viewer(req)
    ids = {each.id for each in stored.pull.comments[-COMMENTS_SEARCHED:]}
    comments = await store.comments(req.register, stored, ids)
    latest = {
        _where(stored.pull, each): each.body for each in comments if viewer.wrote(each.author)
    }
    for where, text in texts.items():
        if latest.get(where) == text:
            raise Unconfirmed(_question(form, text))


def _question(form: PullForm, text: str) -> Page:
    req = form.req
    return req.page(
        "pull_repeated.html",
        "Send it again",
        status=409,
        tab="pulls",
        text=text,
        fields=form.fields,
        action=f"{req.here}?{req.request.url.query}".removesuffix("?"),
        back=req.links.pull(number_of(req)),
    )


def _where(pull: Pull, comment: Comment) -> Where:
    anchor = comment.anchor
    if comment.reply_to:
        return in_thread(comment.reply_to)
    if anchor:
        return on_line(anchor.head, anchor.path, anchor.side, anchor.line)
    if comment.kind == "review":
        return of_review(next(each.head for each in pull.all_reviews if each.id == comment.id))
    return CONVERSATION


def same_review(viewer: Viewer, pull: Pull, verdict: str, diff: Diff, base: str) -> Review | None:
    """Returns the viewer's last review if giving this verdict again would change nothing."""
    own = [each for each in pull.reviews if viewer.wrote(each.author)]
    if not own or any(map(viewer.wrote, pull.reviewers)):
        return None
    last = own[-1]
    is_same = (last.verdict, Diff(last.fork, last.head), last.base) == (verdict, diff, base)
    return last if is_same and base == pull.base and not last.dismissal else None
