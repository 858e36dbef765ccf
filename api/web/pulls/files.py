"""The Files tab: a pull request's diff, with threads and drafts below their lines."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from markupsafe import Markup

from api.shared.pulls import commits_of, note_reading
from api.web import static
from api.web.forms import UNSENT, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.pulls import diff_view
from api.web.pulls.diff_view import DiffView, diff_in
from api.web.pulls.drafts import Draft, begun_at, drafts_in
from api.web.pulls.owners_file import flaws_of
from api.web.pulls.threads import Thread, threads_of
from api.web.pulls.viewed import Viewed, pull_page, viewed
from node.common.ports.errors import Busy, EditRefused, HistorySkipped
from node.records.pulls.commits import Diff
from node.records.pulls.records import Review, Side
from node.service.workers.pulls.jobs import Changes, PullResult, ShownFile

_GONE = "garbage collection has removed the commits of this pull request"
_UNRELATED = "the branches have no history in common"
_OTHER_FORKS = "what the other merge bases change in the result, until the branch is updated"
_UNCHECKED_FORKS = "the check for other merge bases, which has failed: reload the page to repeat it"


@dataclass(slots=True)
class Part:
    """Consecutive rows of a file, and what stands below the last of them."""

    rows: Markup = field(default_factory=Markup)
    threads: list[Thread] = field(default_factory=list)
    drafts: list[Draft] = field(default_factory=list)


class Layout:
    """Puts threads and drafts below their lines, and keeps the others for the end of the page."""

    def __init__(
        self, shown: DiffView, changes: Changes | None, threads: list[Thread], drafts: list[Draft]
    ) -> None:
        self._shown = shown
        self._files = {file.path: file for file in changes.shown} if changes else {}
        self._parts = defaultdict[str, dict[int, Part]](dict)
        self._on_files = defaultdict[str, list[Thread]](list)
        self.other_threads: list[Thread] = []
        self.other_drafts: list[Draft] = []
        has_rows = changes is not None and changes.rows
        for thread in threads:
            anchor = thread.anchor
            moved = thread.moved
            if anchor.is_whole_file and moved and anchor.path in self._files and has_rows:
                self._on_files[anchor.path].append(thread)
                continue
            part = self._part(anchor.path, anchor.side, moved.line) if moved else None
            if part:
                part.threads.append(thread)
            else:
                self.other_threads.append(thread)
        for draft in drafts:
            is_here = draft.diff == shown.diff
            part = self._part(draft.path, draft.side, draft.line) if is_here else None
            if part:
                part.drafts.append(draft)
            else:
                self.other_drafts.append(draft)

    def _part(self, path: str, side: Side, line: int) -> Part | None:
        file = self._files.get(path)
        numbers = [] if file is None else file.left if side == "LEFT" else file.right
        if line not in numbers:
            return None
        return self._parts[path].setdefault(numbers.index(line) + 1, Part())

    def threads_on(self, file: ShownFile) -> list[Thread]:
        """Returns the threads about the whole file."""
        return self._on_files.get(file.path, [])

    def is_open(self, file: ShownFile) -> bool:
        return bool(self._shown.file or not file.folded or self._parts.get(file.path))

    def parts(self, file: ShownFile) -> list[Part]:
        by_end = {len(file.rows): Part()} | self._parts.get(file.path, {})
        ends = sorted(by_end)
        return [
            replace(by_end[end], rows=Markup("".join(file.rows[start:end])))
            for start, end in zip([0, *ends], ends, strict=False)
        ]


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
    shown = diff_view.chosen(req, view, diff or Diff("", pull.head_oid))

    result = PullResult(refusal=_UNRELATED if diff else _GONE)
    if shown.diff.fork:
        result = await diff_view.rendered(req, shown, with_buttons=view.viewer.may_comment)
    changes = result.changes
    # A single file, or a later page, does not show what a push has changed elsewhere.
    if changes and not shown.file and shown.page == 1:
        await note_reading(req, req.name, pull, shown.diff)
    threads = await _threads(req, view, shown)
    if shown.file and changes:
        path = changes.shown[0].path
        threads = [each for each in threads if each.anchor.path == path or fields.get(each.field)]
    drafts = drafts_in(fields)
    begun = begun_at(fields.get("at", ""), shown.diff, changes) if changes else None
    if begun:
        drafts.setdefault(begun.name, begun)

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

    def render() -> Page:
        layout = Layout(shown, changes, threads, list(drafts.values()))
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
            present=present,
            # A refusal has named the present base.
            base=pull.base if typed.why else fields.get("base", pull.base),
            changes=changes,
            refusal=result.refusal,
            layout=layout,
            drafts=drafts,
            begun=begun.name if begun else "",
            orphans=orphans,
            unreviewed=_earlier_review(view, shown.diff),
            omissions=_omissions(view, shown, changes, layout, of_forks),
            script=req.root + static.address("review.js"),
        )

    return await asyncio.to_thread(render)


async def _threads(req: PageRequest, view: Viewed, shown: DiffView) -> list[Thread]:
    ids = {each.id for each in view.pull.comments if each.kind == "line"}
    comments = await req.service.pulls.reader.store.comments(req.register, view.stored, ids)
    return await threads_of(req, view, comments, shown.diff)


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
    view: Viewed, shown: DiffView, changes: Changes | None, layout: Layout, of_forks: str
) -> list[tuple[str, Sequence[str]]]:
    """Lists what a verdict covers although this page does not show it, with the files' paths."""
    if changes is None:
        return [("the whole diff", ())]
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
    if not changes.rows:
        return [*omissions, ("the lines of all files, which are on pages of their own", ())]
    if len(changes.shown) < changes.file_count:
        omissions.append(("all other files", ()))

    files = [file for file in changes.shown if file.oid != file.old_oid]
    kinds = {
        "the lines of files that are too large": [file.path for file in files if file.excess],
        "the content of binary files": [file.path for file in files if file.binary],
        "the content of submodules and of files in LFS": [
            file.path for file in files if file.is_pointer
        ],
        "the bytes of files that are not in UTF-8": [file.path for file in files if file.encoding],
        "long files, until you expand them": [
            file.path for file in files if not layout.is_open(file)
        ],
    }
    return omissions + [(what, paths) for what, paths in kinds.items() if paths]
