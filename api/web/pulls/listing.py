"""A repository's list of pull requests, newest first, with the state of their reviews and
statuses."""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from api.web.page_request import Page, PageRequest
from api.web.pulls.queue import queue_state
from api.web.pulls.quick_commits import checking_address, may_run_git, quick_commits_of
from api.web.pulls.stacks import ended_base
from api.web.pulls.viewed import Viewer
from api.web.pulls.waiting import Waiting, waiting_for
from node.common.ports.errors import Busy, EditRefused
from node.records.pulls.decision import review_decision
from node.records.pulls.records import NUMBER_MAX, Pull
from node.records.pulls.requirements import approved_diffs, needs_squash, standing_verdicts
from node.records.pulls.review_requests import as_guests_see
from node.records.pulls.search import ALL_STATES, PullSearch
from node.service.pulls.reads import Selection
from node.service.pulls.search import search

SHOWN = 25
UNCHECKED = "", "Approval not checked"

TABS = {"open": frozenset({"open"}), "closed": frozenset({"closed", "merged"}), "all": ALL_STATES}
_STATE_TERM = re.compile(r"(?<!\S)(is|states?):(open|closed|merged|unmerged)\S*", re.IGNORECASE)


class Row(NamedTuple):
    pull: Pull
    tone: str
    review: str
    waiting: Waiting | None
    is_checked: bool


async def index(req: PageRequest) -> Page:
    """The filter has GitHub's syntax. A state in it takes precedence over the tab."""
    reader = req.service.pulls.reader
    viewer = Viewer(req)
    text = req.query("q").strip()
    state = req.query("state") if req.query("state") in TABS else "open"
    refusal = ""
    try:
        wanted = PullSearch.parse(text, viewer.login)
    except EditRefused as refused:
        refusal = str(refused)
        wanted = PullSearch(states=frozenset())
    state = tab_of(wanted, state)
    if wanted.states == ALL_STATES:
        wanted = replace(wanted, states=TABS[state])
    if viewer.is_guest:
        wanted = wanted.by_guest(req.service.access.state, viewer.login)

    skipped = req.number("skip", 0, NUMBER_MAX)
    window = slice(skipped, skipped + SHOWN)
    found = await search(reader, req.service.access.state, req.register, wanted, window)
    open_count = len(await reader.open_summaries(req.register))
    count = (await reader.select(req.register, Selection("all"), slice(0, 0))).total
    rows = await _rows(req, found.pulls)
    return req.page(
        "pulls.html",
        "Pull requests",
        status=422 if refusal else 200,
        tab="pulls",
        viewer=viewer,
        state=state,
        text=text,
        text_for_tabs=without_states(text),
        refusal=refusal,
        counts={"open": open_count, "closed": count - open_count, "all": count},
        rows=rows,
        has_queue=bool(await req.service.pulls.auto_merges.queued_bases(req.register)),
        checking="" if all(row.is_checked for row in rows) else checking_address(req),
        skipped=skipped,
        following=found.end if found.has_more else 0,
    )


def tab_of(wanted: PullSearch, chosen: str) -> str:
    if wanted.states in (ALL_STATES, frozenset()):
        return chosen
    return next(name for name, states in TABS.items() if wanted.states <= states)


def without_states(text: str) -> str:
    return _STATE_TERM.sub("", text).strip()


async def _rows(req: PageRequest, pulls: Sequence[Pull]) -> list[Row]:
    service = req.service.pulls
    states = [await _review_state(req, pull) for pull in pulls]
    put_off = {
        pull.number
        for pull in pulls
        if not may_run_git(req) and service.attention.needs_comparison(req.register, pull)
    }
    numbers = [pull.number for pull in pulls if pull.is_open and pull.number not in put_off]
    stored = [await service.reader.get(req.register, number) for number in numbers]
    waiting = await waiting_for(req, stored)
    return [
        Row(pull, tone, words, waiting.get(pull.number), is_checked and pull.number not in put_off)
        for pull, (tone, words, is_checked) in zip(pulls, states, strict=True)
    ]


async def _review_state(req: PageRequest, pull: Pull) -> tuple[str, str, bool]:
    """Returns a tone, words, and whether the merge has been computed. What keeps any review from
    leading to a merge comes first."""
    if not pull.is_open:
        return "", "", True
    if queued := await queue_state(req, pull):
        return *queued, True
    try:
        return *(await obstacle(req, pull) or await _verdict_state(req, pull)), True
    except Busy:
        return *await _verdict_state(req, pull), False


async def obstacle(req: PageRequest, pull: Pull) -> tuple[str, str] | None:
    """Returns a tone and words if the open pull request cannot land as it is. Raises ``Busy``."""
    if not req.service.pulls.reader.has_branches(req.register, pull):
        return "warn", "A branch was deleted"
    commits = quick_commits_of(req)
    # With these diffs, the judgment of the approvals finds the result in the cache.
    diffs = approved_diffs(req.service.access.state, pull)
    try:
        found = await commits.assess(req.register, pull.base_oid, pull.head_oid, diffs)
    except EditRefused:
        return "warn", "Cannot be merged"
    if pull.head_oid in found.forks:
        return "warn", "Nothing to merge"
    if not found.tree:
        return "bad", "Has conflicts" if found.forks else "Cannot be merged"
    ended = await ended_base(req, pull)
    if ended is None:
        return None
    return "warn", "Its base has landed" if ended.is_merged else "Its base was closed"


async def _verdict_state(req: PageRequest, pull: Pull) -> tuple[str, str]:
    reader = req.service.pulls.reader
    access = req.service.access.state
    verdicts = {each.verdict for each in standing_verdicts(access, pull)}
    if "changes_requested" in verdicts:
        return "bad", "Changes requested"
    if verdicts:
        return await approval_state(req, pull)
    if pull.draft:
        return "", ""
    if any(rule.protection.approvals for rule in reader.rules(req.register, pull)):
        return "", "Review required"
    if req.service.access.is_guest(req.by, req.register.repository):
        pull = as_guests_see(access, pull)
    return "", "Review requested" if pull.reviewers or pull.reviewer_groups else ""


async def approval_state(req: PageRequest, pull: Pull) -> tuple[str, str]:
    """Sums up the judgment of an open pull request that has approvals, and no veto."""
    reader = req.service.pulls.reader
    access = req.service.access.state
    try:
        judged = await reader.judged(req.register, pull, req.who, quick_commits_of(req))
    except Busy:
        return UNCHECKED
    facts, judgment = judged
    if not judgment.approvers:
        return "warn", "Approval does not count"
    if review_decision(access, pull, judged) != "approved":
        return "", "More reviews required"
    return "good", "Approved for a squash" if needs_squash(access, req.who, facts) else "Approved"
