"""Says in words whom a pull request is waiting for, and takes it off the viewer's list."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from starlette.responses import Response

from api.web.forms import redirect
from api.web.page_request import PageRequest
from api.web.pulls.forms import PullForm
from api.web.pulls.viewed import number_of
from node.common.ports.errors import NodeError
from node.protocol.queries import AWAITED_MAX
from node.records.access.rules import Right, is_guest
from node.records.access.state import AccessState
from node.records.pulls import inbox, people
from node.records.pulls.attention import Notice, Reason
from node.records.pulls.last_resort import turn_of
from node.records.pulls.unanswered import Names, Unanswered
from node.service.pulls.store import StoredPull

SHOWN_MAX = 20
"""How many of those who are waited for a pull request's own page names."""

_WORDS = {
    Reason.REQUESTED: ("Your review is requested", "a review is requested"),
    Reason.GROUP_REQUESTED: ("A review by {name} is requested", "a review is requested"),
    Reason.PUSHED_AFTER_VETO: (
        "Changed since you requested changes",
        "changed since their request for changes",
    ),
    Reason.APPROVAL_OUTDATED: ("Changed since you approved", "changed since their approval"),
    Reason.MERGE_ENDED: ("The automatic merge has ended", "the automatic merge has ended"),
    Reason.STATUS_FAILED: ("A required status has failed", "a required status has failed"),
    Reason.UNRELEASED: (
        "The automatic merge needs a release for building",
        "the automatic merge needs a release for building",
    ),
    Reason.VETOED: ("{by} requested changes", "{by} requested changes"),
    Reason.APPROVED: ("{by} approved", "{by} approved"),
    Reason.TO_MERGE: (
        "You approved this proposal, and its author cannot merge it",
        "they approved, and its author cannot merge it",
    ),
    Reason.WITHDRAWN: ("{by} withdrew a review", "{by} withdrew a review"),
    Reason.DISMISSED: ("{by} dismissed a review", "{by} dismissed a review"),
    Reason.DECLINED: ("{by} declined to review it", "{by} declined to review it"),
    Reason.MENTIONED: ("{by} mentioned you", "mentioned by {by}"),
    Reason.GROUP_MENTIONED: ("{by} mentioned {name}", "mentioned by {by}"),
    Reason.ANSWERED: ("{by} answered", "{by} answered"),
    Reason.COMMENTED: ("{by} commented", "{by} commented"),
    Reason.NOBODY_ASKED: (
        "Nobody else is asked. Request a review, merge it, or make it a draft",
        "nobody else is asked",
    ),
    Reason.DRAFT: ("It is a draft", "it is a draft"),
    Reason.AUTHOR_GONE: (
        "Its author can no longer write here. Request a review, merge it, or close it",
        "its author can no longer write here",
    ),
    Reason.PROPOSED: (
        "{by} has proposed it, and nobody is asked. Review it, or request a review",
        "nobody is asked for a review",
    ),
    Reason.CI: ("", "the automatic merge needs its result"),
}
"""The words for the person who is waited for, and those for everybody else."""
_FRAGMENTS = {
    "conversation": "#issuecomment-",
    "line": "#discussion_r",
    "review": "#pullrequestreview-",
}


class Awaited(NamedTuple):
    name: str
    why: str
    fragment: str = ""
    """It leads to the review or the comment on the pull request's page."""


class Waiting(NamedTuple):
    """Templates show it with ``pull_waiting.html``."""

    own: Awaited | None = None
    """It is set if the viewer is waited for."""
    others: Sequence[Awaited] = ()
    has_more: bool = False
    seen: str = ""
    """It is sent back with "Mark as done", and is empty if a mark would end nothing."""


async def waiting_for(
    req: PageRequest, stored: Sequence[StoredPull], shown_max: int = AWAITED_MAX
) -> dict[int, Waiting]:
    """Returns the entries by the pull requests' numbers. If they cannot be read, there are none."""
    state = req.service.access.state
    repository = req.register.repository
    found: Sequence[Unanswered] = ()
    with suppress(NodeError):
        found = await req.service.pulls.attention.unanswered(req.register, stored)
    names = Names.of(state, people.login_of(req.who) if req.signed_in else "")
    for_guest = not req.is_open and is_guest(state, req.who.holder, repository)
    entries = {}
    for each, unanswered in zip(stored, found, strict=False):
        turn = turn_of(state, repository, unanswered)
        # One may be the viewer, and another shows that there are more.
        awaited = inbox.awaited(state, repository, turn, shown_max + 2, for_guest=for_guest)
        own = turn.notice_for(names)
        others = [notice for notice in awaited if not (own and notice.name in names.own)]
        waiting = in_words(state, own, others, shown_max)
        entries[each.pull.number] = waiting._replace(seen=turn.unanswered.seen_by(names))
    return entries


def in_words(
    access: AccessState, own: Notice | None, others: Sequence[Notice], shown_max: int = AWAITED_MAX
) -> Waiting:
    def awaited(notice: Notice, *, is_own: bool) -> Awaited:
        name = people.present(access, notice.name)
        for_viewer, for_others = _WORDS[notice.reason]
        words = for_viewer if is_own else for_others
        why = words.format(name=name, by=people.present(access, notice.by) if notice.by else "")
        return Awaited(name, why, f"{_FRAGMENTS[notice.kind]}{notice.id}" if notice.kind else "")

    return Waiting(
        awaited(own, is_own=True) if own else None,
        [awaited(each, is_own=False) for each in others[:shown_max]],
        len(others) > shown_max,
    )


def may_mark_as_done(req: PageRequest) -> bool:
    return req.signed_in and req.who.may >= Right.WRITE


async def mark_as_done(req: PageRequest, form: PullForm) -> Response:
    number = number_of(req)
    attention = req.service.pulls.attention
    await form.write(lambda caller: attention.mark_as_done(caller, number, form.get("seen")))
    return redirect(f"{req.root}/-/pulls" if form.get("from") == "list" else req.links.pull(number))
