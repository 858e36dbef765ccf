"""Which diff the Files tab shows, and the addresses of its other views.

Each link names the commits that its page has shown. So a reviewer who reads a diff over several
pages reads one version of it, whatever is pushed meanwhile, and the verdict is of that version.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, fields
from functools import partial
from typing import Any, Literal, override

from api.shared.jobs import run_job
from api.shared.pulls import commits_of
from api.shared.revisions import Rev
from api.web.browse.diffs import choices_of
from api.web.page_request import PageRequest
from api.web.pulls.viewed import Viewed
from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.protocol.model.names import NameRefused, check_oid
from node.records.pulls.commits import Diff
from node.records.pulls.records import Pull, Review
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.pulls.jobs import PullJob, PullResult, Step

COMMIT_LENGTH_MAX = 64
LISTED_STEPS_MAX = 100
"""The menu has this many commits, around the current one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DiffView(Choices):
    address: str
    diff: Diff
    """What a verdict is about."""
    since: Review | None = None
    commit: str = ""
    """The only commit to show."""

    @override
    def query(self) -> dict[str, str]:
        query = {
            "fork": self.diff.fork,
            "head": self.diff.head,
            "since": self.since and self.since.id,
            "commit": self.commit,
        }
        return {name: str(each) for name, each in query.items() if each} | super().query()

    @override
    def link(self, layout: str = "", **changed: Any) -> str:
        return self.address + super().link(layout, **changed)

    def of_commit(self, commit: str) -> str:
        return self.link(commit=commit, since=None, file=0, page=1, filter="")


@dataclass(frozen=True, slots=True)
class Steps:
    """The commits through which a reviewer can step, oldest first."""

    commits: Sequence[Step] = ()
    number: int = 0
    """Which of them is shown, counting from 1."""
    body: str = ""
    """The rest of that commit's message."""

    @property
    def current(self) -> Step | None:
        return self.commits[self.number - 1] if self.number else None

    @property
    def listed(self) -> Sequence[Step]:
        first = max(0, self.number - LISTED_STEPS_MAX // 2)
        return self.commits[first : first + LISTED_STEPS_MAX]


def chosen(req: PageRequest, view: Viewed, diff: Diff, expand: str = "") -> DiffView:
    """Reads the viewer's choices from the query."""
    choices = choices_of(req, expand)
    commit = req.query("commit")[:COMMIT_LENGTH_MAX]
    since = "" if commit else req.query("since")
    return DiffView(
        **{each.name: getattr(choices, each.name) for each in fields(choices)},
        address=req.links.pull(view.pull.number, "files"),
        diff=diff,
        since=next((each for each in view.pull.reviews if str(each.id) == since), None),
        commit=commit,
    )


def diff_in(fork: str, head: str) -> Diff | None:
    """Returns ``None`` unless both are full IDs."""
    try:
        return Diff(check_oid(fork), check_oid(head))
    except NameRefused:
        return None


async def present_diff(req: PageRequest, pull: Pull) -> Diff | None:
    """If garbage collection has removed a merged head, returns what has landed.
    Returns ``None`` if the commits are gone."""
    heads: list[Oid] = [pull.head_oid, *([pull.landed] if pull.landed else [])]
    for head in heads:
        with suppress(EditRefused):
            return Diff(await commits_of(req).fork(req.register, pull.base_oid, head), head)
    return None


async def steps_of(req: PageRequest, view: Viewed, shown: DiffView) -> Steps:
    """A pull request with one commit has nothing to step through."""

    async def answer(operation: Literal["steps", "message"], diff: Diff) -> PullResult:
        job_of = partial(PullJob, operation=operation, base=diff.fork)
        return await run_job(req, job_of, Rev(diff.head, diff.head), "")

    if not shown.diff.fork or not (shown.commit or view.size.commits > 1):
        return Steps()
    steps = (await answer("steps", shown.diff)).steps
    for number, step in enumerate(steps, 1):
        if step.diff.head == shown.commit:
            return Steps(steps, number, (await answer("message", step.diff)).body)
    return Steps(steps)


async def rendered(req: PageRequest, shown: DiffView, diff: Diff) -> PullResult:
    """``diff`` is that of the view, or of its commit. All viewers share the result."""
    since = shown.since
    choices = Choices(
        ignore_spaces=shown.ignore_spaces,
        file=shown.file,
        page=shown.page,
        start=shown.start,
        expanded=shown.expanded,
    )
    job_of = partial(
        PullJob,
        operation="show",
        base=diff.fork,
        since=Diff(since.fork, since.head) if since else None,
        choices=choices,
    )
    return await run_job(req, job_of, Rev(diff.head, diff.head), "")
