"""Shows the pull requests that wait for the viewer, and the viewer's own, in all repositories."""

from typing import NamedTuple

from api.web.page_request import Page, PageRequest
from node.access.rules import SELF, Right
from node.protocol.queries import PULLS_MAX, OpenPull
from node.pulls import people
from node.pulls.waiting import Item, Reason
from node.workers.links import Links

_REASONS = {
    Reason.REQUESTED: "Your review is requested",
    Reason.VETOED: "Changed since you requested changes",
    Reason.APPROVED: "Changed since you approved",
}


class Row(NamedTuple):
    pull: OpenPull
    links: Links
    author: str
    note: str
    tone: str


async def show(req: PageRequest) -> Page:
    login = people.login_of(req.who)
    found = await req.service.pulls.inbox.search(
        req.who, author=login, reviewer=login, client=req.client
    )
    # The credential may have been revoked while the nodes were answering.
    await req.service.access.require(req.by, Right.FETCH, SELF)
    return req.page(
        "inbox.html",
        "Pull requests",
        tab="inbox",
        found=found,
        to_review=[_row(req, item) for item in found.to_review],
        authored=[_row(req, item) for item in found.authored],
        shown_max=PULLS_MAX,
    )


def _row(req: PageRequest, item: Item) -> Row:
    state = req.service.access.state
    name = state.lists.name_of(item.repository)
    note, tone = (_REASONS[item.reason], "") if item.reason else _review_of(req, item)
    author = people.present(state, item.pull.author)
    return Row(item.pull, Links(name, root=req.root), author, note, tone)


def _review_of(req: PageRequest, item: Item) -> tuple[str, str]:
    """Says what reviewers have done. Only the request's own page can tell whether that suffices."""
    state = req.service.access.state
    pull = item.pull
    if not all(verdict.approves for verdict in pull.verdicts):
        return "Changes requested", "bad"
    if pull.reviewers:
        names = [people.present(state, each) for each in pull.reviewers]
        gone = [each for each in names if not people.may_be_asked(state, each, item.repository)]
        if gone:
            return f"Asked, but without access: {', '.join(gone)}", "warn"
        return f"Waiting for {', '.join(names)}", ""
    if not pull.verdicts:
        return "No review yet", ""
    valid = [
        each for each in pull.verdicts if people.may_write(state, each.author, item.repository)
    ]
    if not valid:
        return "Approval does not count", "warn"
    if any(verdict.head == pull.head_oid for verdict in valid):
        return "Approved", "good"
    return "Changed since its approval", ""
