"""Shows the pull requests that wait for the viewer, and the viewer's own, in all repositories."""

from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from api.web.page_request import Page, PageRequest
from api.web.pulls.listing import UNCHECKED, approval_state, obstacle
from node.access.rules import SELF, Right
from node.ports.errors import NodeError
from node.protocol.model.names import RepositoryName
from node.protocol.queries import PULLS_MAX, OpenPull
from node.pulls import people
from node.pulls.records import Pull
from node.pulls.waiting import Item, Reason
from node.service.read.reads import Consistency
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
    to_review = [await _row(req, item) for item in found.to_review]
    authored = [await _row(req, item) for item in found.authored]
    # The credential may have been revoked while the nodes were answering.
    await req.service.access.require(req.by, Right.FETCH, SELF)
    return req.page(
        "inbox.html",
        "Pull requests",
        tab="inbox",
        found=found,
        to_review=to_review,
        authored=authored,
        shown_max=PULLS_MAX,
    )


async def _row(req: PageRequest, item: Item) -> Row:
    state = req.service.access.state
    name = state.lists.name_of(item.repository)
    note, tone = (_REASONS[item.reason], "") if item.reason else await _review_of(req, item)
    author = people.present(state, item.pull.author)
    return Row(item.pull, Links(name, root=req.root), author, note, tone)


async def _review_of(req: PageRequest, item: Item) -> tuple[str, str]:
    state = req.service.access.state
    pull = item.pull
    local = await _local_copy(req, item)
    with suppress(NodeError):
        if local and (found := await obstacle(*local)):
            tone, note = found
            return note, tone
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
    tone, note = UNCHECKED
    with suppress(NodeError):
        if local:
            tone, note = await approval_state(*local)
    return note, tone


async def _local_copy(req: PageRequest, item: Item) -> tuple[PageRequest, Pull] | None:
    """Only a node with a current copy of the repository can judge a pull request."""
    pulls = req.service.pulls
    if pulls.inbox.local.has(item.repository):
        with suppress(NodeError):
            name = RepositoryName.parse(item.repository)
            register = await req.service.reads.read(name, Consistency.LOCAL)
            pull = (await pulls.reader.get(register, item.pull.number)).pull
            if (pull.updated_ms, pull.head_oid) == (item.pull.updated_ms, item.pull.head_oid):
                return replace(req, found=register), pull
    return None
