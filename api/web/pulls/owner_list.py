"""Lists the pull requests of all of an owner's repositories, for a search with ``org:``."""

import re
from dataclasses import replace

from api.web.page_request import Page, PageRequest
from api.web.pulls.listing import TABS, tab_of, without_states
from node.common.ports.errors import EditRefused
from node.protocol.queries import PullCursor
from node.records.access.rules import SELF, Right
from node.records.pulls import people
from node.records.pulls.search import ALL_STATES, PullSearch
from node.service.pulls.attention.inbox import OfOwner
from node.service.workers.links import Links

_CURSOR = re.compile(r"([0-9]{1,15})-([0-9]{1,10})-([0-9]{1,10})")


async def show(req: PageRequest) -> Page:
    """As in a repository's list, a state in the search takes precedence over the tab."""
    text = req.query("q").strip()
    state = req.query("state") if req.query("state") in TABS else "open"
    before = _cursor_in(req.query("before"))
    owner = ""
    refusal = ""
    found = OfOwner()
    try:
        wanted = PullSearch.parse(text, people.login_of(req.who))
        owner = wanted.owner
        term = f" states:{','.join(sorted(TABS[state]))}" if wanted.states == ALL_STATES else ""
        state = tab_of(wanted, state)
        found = await req.service.pulls.inbox.of_owner(req.who, text + term, req.client, before)
    except EditRefused as refused:
        refusal = str(refused)
    # The credential may have been revoked while the nodes were answering.
    await req.service.access.require(req.by, Right.FETCH, SELF)

    access = req.service.access.state
    rows = [
        (
            replace(each.pull, author=people.present(access, each.pull.author)),
            Links(access.lists.name_of(each.repository), root=req.root),
        )
        for each in found.items
    ]
    return req.page(
        "owner_pulls.html",
        f"Pull requests of {owner}" if owner else "Pull requests",
        status=422 if refusal else 200,
        tab="inbox",
        text=text,
        text_for_tabs=without_states(text),
        state=state,
        states=list(TABS),
        refusal=refusal,
        found=found,
        rows=rows,
        is_first=before is None,
        following="-".join(map(str, found.following or ())),
    )


def _cursor_in(text: str) -> PullCursor | None:
    """Anything but a cursor leads to the first page."""
    found = _CURSOR.fullmatch(text)
    return (int(found[1]), int(found[2]), int(found[3])) if found else None
