"""Shows the pull requests that wait for the viewer, and the viewer's own, in all repositories."""

from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from starlette.responses import JSONResponse, Response

from api.etags import REVALIDATE
from api.shared.headers import GUARDS
from api.web.page_request import Page, PageRequest
from api.web.pulls import owner_list
from api.web.pulls.listing import UNCHECKED, approval_state, obstacle
from api.web.pulls.queue import queue_state
from api.web.pulls.quick_commits import checking_address
from api.web.pulls.waiting import Waiting, in_words, may_mark_as_done
from node.common.ports.errors import Busy, NodeError
from node.protocol.model.names import RepositoryName
from node.protocol.queries import PULLS_MAX, OpenPull
from node.records.access.rules import SELF, Right
from node.records.pulls import people
from node.records.pulls.attention import Reason
from node.records.pulls.inbox import Item, decoded
from node.records.pulls.records import Pull
from node.service.pulls.attention.inbox import COUNT_FRESH_S
from node.service.read.reads import Consistency
from node.service.workers.links import Links


class Row(NamedTuple):
    pull: OpenPull
    links: Links
    author: str
    waiting: Waiting
    tone: str = ""
    review: str = ""
    is_checked: bool = True


async def show(req: PageRequest) -> Page:
    if req.query("q").strip():
        return await owner_list.show(req)
    login = people.login_of(req.who)
    found = await req.service.pulls.inbox.search(
        req.who, author=login, reviewer=login, client=req.client
    )
    waiting = [_row(req, item) for item in found.waiting]
    authored = [await _own_row(req, item) for item in found.authored]
    # The credential may have been revoked while the nodes were answering.
    await req.service.access.require(req.by, Right.FETCH, SELF)
    return req.page(
        "inbox.html",
        "Pull requests",
        tab="inbox",
        found=found,
        waiting=waiting,
        authored=authored,
        checking="" if all(row.is_checked for row in authored) else checking_address(req),
        may_mark=may_mark_as_done(req),
        shown_max=PULLS_MAX,
    )


async def count(req: PageRequest) -> Response:
    """Gives ``page.js`` the number for the header. It is null if too few nodes have answered."""
    age_s_max = 0.0 if req.query("now") else COUNT_FRESH_S
    number = await req.service.pulls.inbox.count(req.who, age_s_max)
    await req.service.access.require(req.by, Right.FETCH, SELF)
    body = {"count": number, "most": PULLS_MAX}
    # After an answer with no-store, Chromium would no longer keep the page for the Back button.
    return JSONResponse(body, headers=GUARDS | {"cache-control": REVALIDATE})


def _row(req: PageRequest, item: Item) -> Row:
    state = req.service.access.state
    name = state.lists.name_of(item.repository)
    author = people.present(state, item.pull.author)
    waiting = in_words(state, item.notice, ())._replace(seen=item.pull.seen or "")
    return Row(item.pull, Links(name, root=req.root), author, waiting)


async def _own_row(req: PageRequest, item: Item) -> Row:
    state = req.service.access.state
    pull = item.pull
    row = _row(req, item)
    own = decoded(pull.notice) if pull.notice else None
    others = [decoded(each) for each in pull.awaited or () if not own or each.name != row.author]
    row = row._replace(waiting=in_words(state, own, others))

    local = await _local_copy(req, item)
    found = None
    try:
        found = (await queue_state(*local) or await obstacle(*local)) if local else None
    except Busy:
        row = row._replace(is_checked=False)
    except NodeError:
        local = None
    tone, review = found or await _review_of(req, item, local)
    return row._replace(tone=tone, review=review)


async def _review_of(
    req: PageRequest, item: Item, local: tuple[PageRequest, Pull] | None
) -> tuple[str, str]:
    state = req.service.access.state
    pull = item.pull
    if not all(verdict.approves for verdict in pull.verdicts):
        return "bad", "Changes requested"
    if pull.reviewers:
        names = [people.present(state, each) for each in pull.reviewers]
        gone = [each for each in names if not people.may_be_asked(state, each, item.repository)]
        if gone:
            return "warn", f"Asked, but without access: {', '.join(gone)}"
        return "", "Review requested" if pull.awaited else f"Waiting for {', '.join(names)}"
    if any(decoded(each).reason is Reason.GROUP_REQUESTED for each in pull.awaited or ()):
        return "", "Review requested"
    if not pull.verdicts:
        return "", "No review yet"
    with suppress(NodeError):
        if local:
            return await approval_state(*local)
    return UNCHECKED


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
