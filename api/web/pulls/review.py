"""Takes the form of the Files tab.

The whole tab is one form, so each button sends every text on the page. The button says which of
them to write, if any, and the answer shows the others again. A reviewer thus collects comments
without a script, and without a stored draft.
"""

from functools import partial
from typing import cast, get_args

from starlette.responses import Response

from api.web.forms import SubmittedForm, redirect
from api.web.page_request import Page, PageRequest, invalid_form
from api.web.pulls import diff_view, files, repeats, threads
from api.web.pulls import forms as pull_forms
from api.web.pulls.drafts import drafts_in
from api.web.pulls.forms import PullForm
from api.web.pulls.reading import marks
from api.web.pulls.viewed import Viewer, number_of, viewed
from api.web.pulls.writing import quotes, suggestions
from node.common.ports.errors import EditRefused
from node.records.pulls.commits import Diff
from node.records.pulls.records import Pull, Review, Verdict
from node.service.pulls.reviews import LINE_COMMENTS_MAX, NewReview


async def change(req: PageRequest) -> Page | Response:
    return await pull_forms.submit(
        req, {"review": _pressed, "marks": marks.from_script}, files.show
    )


async def _pressed(req: PageRequest, form: PullForm) -> Page | Response:
    if "verdict" in form.fields:
        return await _review(req, form)
    if "single" in form.fields:
        thread = await _comment(req, form)
        return await _after_write(req, form, form.get("single"), f"#thread-{thread}")
    if suggestions.BUTTON in form.fields:
        return await _apply(req, form)
    if quotes.BUTTON in form.fields:
        return await files.show(req, SubmittedForm(await quotes.added_to(req, form.fields)))
    if any(name in form.fields for name in threads.BUTTONS):
        thread = await threads.answer(req, form)
        return await _after_write(req, form, f"{threads.REPLY_FIELD}{thread}", f"#thread-{thread}")
    if any(name in form.fields for name in marks.BUTTONS):
        await marks.change(req, form)
        return await _after_write(req, form, "", "")
    return await files.show(req, _without(form, form.get("discard")))


async def _review(req: PageRequest, form: PullForm) -> Page | Response:
    diff = _diff_of(form)
    if form.get("verdict") not in get_args(Verdict) or not form.get("base"):
        raise invalid_form()
    drafts = drafts_in(form.fields)
    if len(drafts) > LINE_COMMENTS_MAX:
        raise EditRefused(
            f"a review can have {LINE_COMMENTS_MAX} comments on lines, and yours has "
            f'{len(drafts):,}. First choose "Send it now" or "Discard" for '
            f"{len(drafts) - LINE_COMMENTS_MAX:,} of them"
        )
    new = NewReview(
        verdict=cast(Verdict, form.get("verdict")),
        body=form.get("body"),
        head=diff.head,
        fork=diff.fork,
        base=form.get("base"),
        comments=[draft.comment for draft in drafts.values()],
    )
    texts = {draft.where: draft.body for draft in drafts.values()}
    await repeats.check_texts(form, {repeats.of_review(diff.head): new.body, **texts})
    review = await _sent(req, form, new, diff)
    left = _without(form, "body", *drafts)
    if _has_text(left):
        return await _show_again(req, left)
    return redirect(f"{req.links.pull(number_of(req))}#pullrequestreview-{review}")


async def _sent(req: PageRequest, form: PullForm, new: NewReview, diff: Diff) -> int:
    """Returns the review's ID. A bare verdict that stands already is not written again."""
    number = number_of(req)
    review = partial(req.service.pulls.reviews.review, number=number, new=new)
    if new.body.strip() or new.comments:
        return (await form.write(review)).id

    def standing(pull: Pull) -> Review | None:
        return repeats.same_review(Viewer(req), pull, new.verdict, diff, form.get("base"))

    if same := standing((await req.service.pulls.reader.get(req.register, number)).pull):
        return same.id
    return (await form.write(review, lambda pull: standing(pull) is not None)).id


async def _comment(req: PageRequest, form: PullForm) -> int:
    """Sends one draft without a review, and returns its ID."""
    draft = drafts_in(form.fields).get(form.get("single"))
    if draft is None:
        raise EditRefused("a comment needs a text")
    await repeats.check_texts(form, {draft.where: draft.body})
    comment = partial(
        req.service.pulls.reviews.comment_on_line,
        number=int(req.parts["number"]),
        head=draft.diff.head,
        new=draft.comment,
    )
    return (await form.write(comment)).id


async def _apply(req: PageRequest, form: PullForm) -> Page | Response:
    """Leads to the new diff, unless unsent texts belong to the one that was shown."""
    await suggestions.apply(req, form)
    left = _without(form, *(name for name in form.fields if name.startswith(suggestions.CHECKBOX)))
    if _has_text(left):
        return await _show_again(req, left)
    return redirect(req.links.pull(number_of(req), "files"))


async def _after_write(
    req: PageRequest, form: PullForm, written: str, fragment: str
) -> Page | Response:
    """Returns to the same view. A redirect would lose the texts that were not written."""
    left = _without(form, written)
    if _has_text(left):
        return await _show_again(req, left)
    shown = diff_view.chosen(req, await viewed(req), _diff_of(form))
    return redirect(shown.link() + fragment)


async def _show_again(req: PageRequest, left: SubmittedForm) -> Page:
    await req.read_again()
    return await files.show(req, left, has_written=True)


def _has_text(typed: SubmittedForm) -> bool:
    return any(text.strip() for name, text in typed.fields.items() if name.startswith("body"))


def _diff_of(form: PullForm) -> Diff:
    """A missing commit must not mean the present one."""
    diff = diff_view.diff_in(form.get("fork"), form.get("head"))
    if diff is None:
        raise invalid_form()
    return diff


def _without(form: PullForm, *unwanted: str) -> SubmittedForm:
    kept = {name: text for name, text in form.fields.items() if name not in unwanted}
    return SubmittedForm(kept)
