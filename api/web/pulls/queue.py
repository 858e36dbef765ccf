"""Shows a repository's merge queues in order, and says where a pull request is in its queue."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from api.shared.pulls import commits_of
from api.web.page_request import NotFound, Page, PageRequest
from api.web.pulls.viewed import Viewer
from node.common.ports.errors import Busy, EditRefused
from node.records.pulls.records import Pull
from node.service.pulls.queue.auto_merges import Progress
from node.service.pulls.reads import tip_of


class Ahead(NamedTuple):
    """The numbers of the earlier entries on which an entry depends. Each is 0 if there is none."""

    waits_for: int = 0
    conflicts_with: int = 0


class Row(NamedTuple):
    pull: Pull
    progress: Progress
    ahead: Ahead


async def show(req: PageRequest) -> Page:
    """Without a branch, the page has every queue that has entries."""
    auto_merges = req.service.pulls.auto_merges
    branch = req.parts.get("branch") or ""
    if branch and not tip_of(req.register, branch):
        raise NotFound
    queues = {}
    for base in [branch] if branch else await auto_merges.queued_bases(req.register):
        queues[base] = [
            Row(pull, progress, await ahead_of(req, pull, progress))
            for pull, progress in await auto_merges.entries(req.register, base)
        ]
    return req.page(
        "merge_queue.html",
        "Merge queue",
        tab="pulls",
        viewer=Viewer(req),
        branch=branch,
        queues={base: rows for base, rows in queues.items() if rows},
    )


async def queue_state(req: PageRequest, pull: Pull) -> tuple[str, str] | None:
    """Returns a tone and words for a list, if the pull request is in a queue."""
    progress = await req.service.pulls.auto_merges.describe(req.register, pull)
    if not (progress and progress.position):
        return None
    tone = "warn" if progress.has_failed or progress.has_conflict else "good"
    return tone, f"Queued, {progress.position} of {progress.length}"


async def ahead_of(req: PageRequest, pull: Pull, progress: Progress) -> Ahead:
    if not progress.earlier:
        return Ahead()
    conflicts_with = await _conflicting(req, pull, progress.earlier) if progress.has_conflict else 0
    return Ahead(progress.earlier[-1], conflicts_with)


async def _conflicting(req: PageRequest, pull: Pull, earlier: Sequence[int]) -> int:
    """Each candidate contains those before it, so the first that conflicts brings the conflict."""
    commits = commits_of(req)
    with suppress(Busy, EditRefused):
        for number in earlier:
            intent = (await req.service.pulls.reader.get(req.register, number)).pull.intent
            if intent and intent.candidate:
                found = await commits.assess(
                    req.register, intent.candidate.commit, pull.head_oid, ()
                )
                if not found.tree:
                    return number
    return 0
