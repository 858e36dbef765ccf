"""The merge box's part for automatic merges (``pull_auto_merge.html``)."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from api.shared.pulls import commits_of
from api.web.page_request import PageRequest
from api.web.pulls.queue import Ahead, ahead_of
from api.web.pulls.viewed import Viewed
from node.records.pulls import intents
from node.records.pulls.records import Departure, Wish
from node.records.pulls.requirements import Requirement, Unmet
from node.service.metadata.records import Status
from node.service.pulls.queue.auto_merges import Progress
from node.service.pulls.reads import Judged

_WITHOUT_RESULT = (Requirement.BRANCH, Requirement.NOTHING_TO_MERGE, Requirement.CONFLICT)


@dataclass(frozen=True, slots=True)
class AutoMerge:
    progress: Progress | None = None
    """It is ``None`` unless somebody has asked for an automatic merge."""
    awaited: Sequence[Unmet] = ()
    ahead: Ahead = field(default_factory=Ahead)
    queue_length: int = 0
    is_offered: bool = False
    ended_because: str = ""
    """Why the last automatic merge has ended, unless it was cancelled."""
    ending: Departure | None = None
    failures: Sequence[Status] = ()
    """The statuses that its candidate has failed."""
    fields: Mapping[str, str] = field(default_factory=dict)
    """Its method and its message, with which the form begins."""


async def auto_merge_of(req: PageRequest, view: Viewed, direct: Judged) -> AutoMerge:
    """``direct`` is the judgment of the viewer's direct merge. Raises ``Busy``."""
    auto_merges = req.service.pulls.auto_merges
    register = req.register
    pull = view.pull
    if progress := await auto_merges.describe(register, pull):
        awaited = await auto_merges.awaited(register, pull, req.who, commits_of(req))
        return AutoMerge(progress, awaited, await ahead_of(req, pull, progress))

    ending = intents.last_ending(pull)
    cause = ending.cause if ending else "cancelled"
    return AutoMerge(
        queue_length=await auto_merges.queue_length(register, pull),
        is_offered=await _is_offered(req, view, direct),
        ended_because="" if cause == "cancelled" else intents.CAUSES[cause],
        ending=ending,
        failures=await auto_merges.failures(register, pull, ending) if ending else (),
        fields=_fields_of(pull.last_wish) if pull.last_wish else {},
    )


def _fields_of(wish: Wish) -> dict[str, str]:
    return {"method": wish.method, "title": wish.title or "", "body": wish.message or ""}


async def _is_offered(req: PageRequest, view: Viewed, direct: Judged) -> bool:
    """Whether the viewer may ask for an automatic merge, and it would wait for something. What
    has left a queue can always join it again."""
    auto_merges = req.service.pulls.auto_merges
    unmet = direct.judgment.unmet
    if not view.viewer.may_write or (unmet and unmet[0].requirement in _WITHOUT_RESULT):
        return False
    if not auto_merges.may_ask(req.register, view.pull, req.who):
        return False
    ending = intents.last_ending(view.pull)
    if ending and ending.was_queued and auto_merges.has_queue(req.register, view.pull):
        return True
    return await auto_merges.would_wait(req.register, direct, req.who, commits_of(req))
