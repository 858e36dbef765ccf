"""Lists the pull requests of all of an owner's repositories, for a search with ``org:``."""

from dataclasses import replace

from api.web.page_request import Page, PageRequest
from api.web.pulls.listing import TABS, tab_of, without_states
from node.common.ports.errors import EditRefused
from node.protocol.queries import PULLS_MAX
from node.records.access.rules import SELF, Right
from node.records.pulls import people
from node.records.pulls.search import ALL_STATES, PullSearch
from node.service.pulls.attention.inbox import OfOwner
from node.service.pulls.attention.owner_pulls import SCANNED_MAX
from node.service.workers.links import Links


async def show(req: PageRequest) -> Page:
    """As in a repository's list, a state in the search takes precedence over the tab."""
    text = req.query("q").strip()
    state = req.query("state") if req.query("state") in TABS else "open"
    owner = ""
    refusal = ""
    found = OfOwner()
    try:
        wanted = PullSearch.parse(text, people.login_of(req.who))
        owner = wanted.owner
        term = f" states:{','.join(sorted(TABS[state]))}" if wanted.states == ALL_STATES else ""
        state = tab_of(wanted, state)
        found = await req.service.pulls.inbox.of_owner(req.who, text + term, req.client)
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
        shown_max=PULLS_MAX,
        scanned_max=SCANNED_MAX,
    )
