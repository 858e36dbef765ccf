"""Finds out whether a pull request is stacked on another one that has been merged or closed."""

from typing import NamedTuple

from api.web.page_request import PageRequest
from node.records.pulls.records import Pull
from node.service.pulls.reads import Selection, tip_of

SEARCHED_MAX = 10
"""How many of the latest pull requests from the base branch are examined."""


class EndedBase(NamedTuple):
    number: int
    """The pull request that has merged the base, or has given it up."""
    into: str
    is_merged: bool


async def ended_base(req: PageRequest, pull: Pull) -> EndedBase | None:
    """A merge into such a base reaches no other branch. That is normal for a long-lived one, which
    is the default branch, needs pull requests, or has been merged more than once."""
    reader = req.service.pulls.reader
    register = req.register
    if pull.base_ref == register.head or not reader.has_branches(register, pull):
        return None
    if any(rule.protection.needs_pull_request for rule in reader.rules(register, pull)):
        return None

    found = await reader.select(register, Selection("all", head=pull.base), slice(SEARCHED_MAX))
    merged = [each for each in found.pulls if each.state == "merged"]
    if len(merged) > 1 or not found.pulls or any(each.is_open for each in found.pulls):
        return None
    lower = max(merged or found.pulls, key=lambda each: each.closed_ms)
    was_stacked = lower.closed_ms >= pull.created_ms
    is_left_over = lower.head_oid == pull.base_oid
    if not (was_stacked or is_left_over):
        return None
    into = await reader.base_of(register, lower.base)
    if into == pull.head or not tip_of(register, into):
        return None
    return EndedBase(lower.number, into, bool(merged))
