"""The Files tab: a pull request's diff, with threads and drafts below their lines."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from starlette.responses import Response

from api.shared.pulls import commits_of, note_reading
from api.web import static
from api.web.browse.diffs import layout_cookie, layout_redirect
from api.web.editing.place import link_in
from api.web.forms import UNSENT, Fields, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.pulls import diff_view
from api.web.pulls.diff_view import DiffView, diff_in
from api.web.pulls.drafts import begun_at, drafts_in
from api.web.pulls.owners_file import flaws_of
from api.web.pulls.reading import marks
from api.web.pulls.reading.placing import NO_CHANGES, PullDiff, Remarks
from api.web.pulls.threads import Thread, threads_of
from api.web.pulls.viewed import Viewed, pull_page, viewed
from node.common.ports.errors import Busy, EditRefused, HistorySkipped
from node.records.pulls import people
from node.records.pulls.commits import Diff
from node.records.pulls.records import Review
from node.service.workers.html.diffs.changes import Changes
from node.service.workers.html.diffs.choices import joined
from node.service.workers.pulls.jobs import PullResult

_GONE = "garbage collection has removed the commits of this pull request"
_WITHHELD = "until a proposal is merged, only its author and the repository's members can read it"
_UNRELATED = "the branches have no history in common"
_OTHER_FORKS = "what the other merge bases change in the result, until the branch is updated"
_NO_STEP = "that commit is not among the newest 1,000 of this pull request"
_UNCHECKED_FORKS = "the check for other merge bases, which has failed: reload the page to repeat it"


async def visit(req: PageRequest) -> Page | Response:
    return layout_redirect(req) or await show(req)


async def show(
    req: PageRequest, typed: SubmittedForm = UNSENT, *, has_written: bool = False
) -> Page:
    """Shows the page with every text of ``typed``, at the commits that its form has shown.
    ``has_written`` says that the form's other texts were written."""
    view = await viewed(req)
    pull = view.pull
    fields = typed.fields
    present = await diff_view.present_diff(req, pull)
    source = req.request.query_params if "view" in fields or not fields else fields
    diff = diff_in(source.get("fork", ""), source.get("head", "")) or present
    shown = diff_view.chosen(req, view, diff or Diff("", pull.head_oid), fields.get("expand", ""))
    steps = await diff_view.steps_of(req, view, shown)
    lines = steps.current.diff if steps.current else shown.diff

    result = PullResult(refusal=_UNRELATED if diff else _GONE)
    if people.is_withheld(req.service.access.state, req.who, req.register.repository, pull):
        result = PullResult(refusal=_WITHHELD)
    elif shown.commit and not steps.current:
        result = PullResult(refusal=_NO_STEP)
    elif shown.diff.fork:
        result = await diff_view.rendered(req, shown, lines)
    changes = result.changes
    # A part of the diff does not show what a push has changed elsewhere.
    is_part = shown.file or shown.start or shown.commit or shown.is_bare
    if changes and not is_part and shown.page == 1:
        await note_reading(req, req.name, pull, shown.diff)

    threads = await _threads(req, view, shown, lines, changes, fields)
    drafts = drafts_in(fields)
    begun = begun_at(fields.get("at", ""), lines, changes) if changes else None
    if begun:
        drafts.setdefault(begun.name, begun)
    remarks = Remarks(lines, threads, list(drafts.values()))
    if changes and (hidden := list(remarks.hidden_in(changes))):
        wider = replace(shown, expanded=joined([*shown.expanded, *hidden]))
        changes = (await diff_view.rendered(req, wider, lines)).changes or changes

    marked = await marks.of_viewer(req, view, shown.diff) if changes and not shown.commit else None
    of_forks = await _omitted_forks(req, view) if shown.diff == present else ""
    why_not_counted = await _why_not_counted(req, view)
    flaws = await flaws_of(req, pull)
    printed = {"body", *drafts}
    if view.viewer.may_comment:
        printed |= {thread.field for thread in threads}
    orphans = {
        name: text
        for name, text in fields.items()
        if name.startswith("body") and text.strip() and name not in printed
    }

    edit_link = link_in(req, pull)

    def render() -> Page:
        command = f"git fetch origin pull/{pull.number}/head\ngit diff {lines.fork} {lines.head}"
        page = PullDiff(
            changes or NO_CHANGES,
            shown,
            f"{lines.fork}:{lines.head}",
            req.links.at(lines.head),
            command,
            has_texts=bool(fields),
            has_marks=marked is not None,
            edit_link=edit_link,
            may_comment=view.viewer.may_comment,
            marked=frozenset(marked.files if marked else ()),
            outdated=frozenset(marked.outdated if marked else ()),
            typed=fields,
            remarks=remarks,
        )
        return pull_page(
            req,
            view,
            "pull_files.html",
            "files",
            status=typed.status,
            typed=typed,
            has_written=has_written,
            why_not_counted=why_not_counted,
            flaws=flaws,
            shown=shown,
            steps=steps,
            present=present,
            # A refusal has named the present base.
            base=pull.base if typed.why else fields.get("base", pull.base),
            changes=changes,
            refusal=result.refusal,
            diff=page,
            drafts=drafts,
            begun=begun.name if begun else "",
            orphans=orphans,
            unreviewed=_earlier_review(view, shown.diff),
            omissions=_omissions(view, shown, page if changes else None, of_forks),
            script=req.root + static.address("review.js"),
        )

    page = await asyncio.to_thread(render)
    page.has_diff = True
    page.headers |= layout_cookie(req)
    return page


async def _threads(
    req: PageRequest,
    view: Viewed,
    shown: DiffView,
    lines: Diff,
    changes: Changes | None,
    fields: Fields,
) -> list[Thread]:
    """The page of one file or one commit has only its own threads, and those with a typed reply."""
    ids = {each.id for each in view.pull.comments if each.kind == "line"}
    comments = await req.service.pulls.reader.store.comments(req.register, view.stored, ids)
    threads = await threads_of(req, view, comments, lines)
    if changes is None or not (shown.file or shown.commit):
        return threads
    paths = {file.path for file in changes.shown}

    def belongs(thread: Thread) -> bool:
        return thread.anchor.path in paths and not (shown.commit and thread.is_outdated)

    return [each for each in threads if belongs(each) or fields.get(each.field)]


async def _why_not_counted(req: PageRequest, view: Viewed) -> str:
    """Returns why an approval by the viewer would not count, if the page offers one."""
    viewer = view.viewer
    pull = view.pull
    if req.is_open or not (pull.is_open and viewer.may_write) or viewer.wrote(pull.author):
        return ""
    try:
        barred = await req.service.pulls.reader.barred(req.register, pull, req.who, [viewer.login])
    except HistorySkipped:  # the diff is still worth showing
        return ""
    return barred.get(viewer.login, "")


async def _omitted_forks(req: PageRequest, view: Viewed) -> str:
    """After merges in both directions, no single diff shows what a merge will change.
    Returns the omission, or an empty string if there is none."""
    pull = view.pull
    if not req.service.pulls.reader.has_branches(req.register, pull):
        return ""
    try:
        compared = await commits_of(req).compare(req.register, pull.base_oid, pull.head_oid)
    except Busy, EditRefused:
        return _UNCHECKED_FORKS
    return _OTHER_FORKS if len(compared.forks) > 1 else ""


def _earlier_review(view: Viewed, diff: Diff) -> Review | None:
    """Returns the viewer's latest verdict, if that was of another diff. A review without a verdict
    does not show that the diff was read, so it counts only for somebody who has given none."""
    own = [each for each in view.pull.reviews if view.viewer.wrote(each.author)]
    own = [each for each in own if each.verdict != "commented"] or own
    return own[-1] if own and Diff(own[-1].fork, own[-1].head) != diff else None


def _omissions(
    view: Viewed, shown: DiffView, page: PullDiff | None, of_forks: str
) -> list[tuple[str, Sequence[str]]]:
    """Lists what a verdict covers although this page does not show it, with the files' paths."""
    if page is None:
        return [("the whole diff", ())]
    changes = page.changes
    omissions: list[tuple[str, Sequence[str]]] = []
    if of_forks:
        omissions.append((of_forks, ()))
    if shown.since and not changes.obstacle:
        author = view.viewer.present(shown.since.author)
        is_own = view.viewer.wrote(shown.since.author)
        review = "the earlier review" if is_own else f"the review by {author}, which is not yours"
        omissions.append((f"what was already there at {review}", ()))
    if shown.ignore_spaces:
        omissions.append(("changes of whitespace", ()))
    if shown.commit:
        omissions.append(("all other commits", ()))
    if len(changes.shown) < changes.file_count:
        omissions.append(("all other files", ()))

    files = [file for file in changes.shown if file.oid != file.old_oid]
    kinds = {
        "the lines of files that are too large": [file.path for file in files if file.excess],
        "the content of binary files": [
            file.path for file in files if file.binary and not file.pictures
        ],
        "the bytes of images": [file.path for file in files if file.binary and file.pictures],
        "the content of submodules and of files in LFS": [
            file.path for file in files if file.is_pointer
        ],
        "the bytes of files that are not in UTF-8": [file.path for file in files if file.encoding],
        "long files, until you expand them": [
            file.path
            for file in files
            if file.folded and not (page.is_open(file) or page.is_viewed(file))
        ],
    }
    return omissions + [(what, paths) for what, paths in kinds.items() if paths]
