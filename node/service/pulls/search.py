"""Searches the pull requests of one repository, and reads a bounded number of records for that."""

import asyncio
from dataclasses import replace
from typing import Literal, NamedTuple

from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.records.access.state import AccessState
from node.records.pulls.records import OPEN_MAX, Pull
from node.records.pulls.search import ALL_STATES, PullSearch
from node.service.pulls.reads import PullReader, Selection

SCANNED_MAX = OPEN_MAX
"""How many records one page may read. A search among the open pull requests therefore reads all."""
SCANNED_AT_ONCE = 250

_INDEXED: dict[frozenset[str], Literal["open", "closed", "all"]] = {
    frozenset({"open"}): "open",
    frozenset({"closed", "merged"}): "closed",
    ALL_STATES: "all",
}
"""The states that the indexes select, from the fewest to the most."""


class Found(NamedTuple):
    pulls: list[Pull]
    total: int
    """If records must be read, only the matches among those that this page has read."""
    end: int
    """The position among the candidates at which the next page begins."""
    has_more: bool


async def search(
    reader: PullReader,
    access: AccessState,
    register: Register,
    wanted: PullSearch,
    window: slice,
    by: Credential | None = None,
) -> Found:
    """``window`` starts at an earlier page's ``end``. A page may be empty and yet not the last.
    Raises ``NodeError``. The caller checks rights. ``by`` is as in ``PullReader.select``."""
    if not (wanted.states and wanted.has_owner_of(access, register.repository)):
        return Found([], 0, 0, False)
    states = next(each for each in _INDEXED if wanted.states <= each)
    candidates = Selection(
        _INDEXED[states],
        head_name=wanted.head,
        base=wanted.base,
        by_update=wanted.by_update,
        ascending=wanted.ascending,
    )
    filters = replace(wanted, owner="", repository="", head="", base="")
    filters = replace(filters, by_update=False, ascending=False)
    if filters == PullSearch(states=states):
        page = await reader.select(register, candidates, window, by)
        end = window.start + len(page.pulls)
        return Found(page.pulls, page.total, end, end < page.total)

    def matching(pulls: list[Pull], start: int) -> list[tuple[int, Pull]]:
        return [each for each in enumerate(pulls, start) if wanted.matches(access, each[1])]

    size = window.stop - window.start
    kept: list[tuple[int, Pull]] = []
    total = 0
    for start in range(window.start, window.start + SCANNED_MAX, SCANNED_AT_ONCE):
        page = await reader.select(register, candidates, slice(start, start + SCANNED_AT_ONCE), by)
        matches = await asyncio.to_thread(matching, page.pulls, start)
        total += len(matches)
        kept = (kept + matches)[: size + 1]
        end = start + len(page.pulls)
        if end >= page.total:
            break
    if len(kept) > size:
        end, _ = kept.pop()
    return Found([pull for _, pull in kept], total, end, end < page.total)
