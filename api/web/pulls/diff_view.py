"""Which diff the Files tab shows, and the addresses of its other views.

Each link names the commits that its page has shown. So a reviewer who reads a diff over several
pages reads one version of it, whatever is pushed meanwhile, and the verdict is of that version.
"""

from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any
from urllib.parse import urlencode

from api.shared.jobs import run_job
from api.shared.pulls import commits_of
from api.shared.request import PAGES_MAX
from api.shared.revisions import Rev
from api.web.page_request import PageRequest
from api.web.pulls.viewed import Viewed
from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.protocol.model.names import NameRefused, check_oid
from node.records.pulls.commits import Diff
from node.records.pulls.records import Pull, Review
from node.service.workers.pulls.jobs import PullJob, PullResult


@dataclass(frozen=True, slots=True)
class DiffView:
    address: str
    diff: Diff
    since: Review | None = None
    ignore_spaces: bool = False
    file: int = 0
    page: int = 1

    def link(self, **changed: Any) -> str:
        """Returns the address of this view, with some choices changed."""
        other = replace(self, **changed)
        query = {
            "fork": other.diff.fork,
            "head": other.diff.head,
            "since": other.since and other.since.id,
            "w": int(other.ignore_spaces),
            "file": other.file,
            "page": other.page if other.page > 1 else 0,
        }
        return f"{self.address}?{urlencode({name: each for name, each in query.items() if each})}"


def chosen(req: PageRequest, view: Viewed, diff: Diff) -> DiffView:
    """Reads the viewer's choices from the query."""
    since = req.query("since")
    return DiffView(
        address=req.links.pull(view.pull.number, "files"),
        diff=diff,
        since=next((each for each in view.pull.reviews if str(each.id) == since), None),
        ignore_spaces=req.query("w") == "1",
        file=req.number("file", 0, PAGES_MAX),
        page=req.number("page", 1, PAGES_MAX),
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
    heads: list[Oid] = [pull.head_oid, *([pull.evidence.commit] if pull.evidence else [])]
    for head in heads:
        with suppress(EditRefused):
            return Diff(await commits_of(req).fork(req.register, pull.base_oid, head), head)
    return None


async def rendered(req: PageRequest, shown: DiffView, *, with_buttons: bool) -> PullResult:
    since = shown.since
    job_of = partial(
        PullJob,
        operation="show",
        base=shown.diff.fork,
        since=Diff(since.fork, since.head) if since else None,
        with_buttons=with_buttons,
        ignore_spaces=shown.ignore_spaces,
        file=shown.file,
        page=shown.page,
    )
    return await run_job(req, job_of, Rev(shown.diff.head, shown.diff.head), "")
