"""Selects the open pull requests of a person's list: their own, and those that wait for them."""

import heapq
import zlib
from collections.abc import Iterable
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from node.protocol.features import Feature
from node.protocol.model.ids import RepoId
from node.protocol.queries import (
    AWAITED_MAX,
    PULLS_MAX,
    OpenPull,
    PullCursor,
    PullNotice,
    PullQuery,
    StandingVerdict,
)
from node.records.access.rules import Right, Who, is_guest, right_of
from node.records.access.state import AccessState
from node.records.pulls.attention import Notice, Reason
from node.records.pulls.last_resort import Turn, turn_of
from node.records.pulls.records import Pull
from node.records.pulls.requirements import standing_verdicts
from node.records.pulls.unanswered import Names, Unanswered

REQUESTS = (Reason.REQUESTED, Reason.GROUP_REQUESTED)
_NEW_REASONS = (
    Reason.WITHDRAWN,
    Reason.DISMISSED,
    Reason.DECLINED,
    Reason.GROUP_MENTIONED,
    Reason.NOBODY_ASKED,
    Reason.DRAFT,
    Reason.AUTHOR_GONE,
    Reason.CI,
)
"""A reply has these only with ``Feature.WAITING_REASONS``."""


class Item(NamedTuple):
    repository: RepoId
    pull: OpenPull
    notice: Notice | None = None
    """It is set in the list of what waits for somebody."""


class Matches(NamedTuple):
    """Both lists begin with the most recently updated pull request. Each has one more than
    ``PULLS_MAX`` if there are more."""

    authored: list[Item]
    waiting: list[Item]


class Known(NamedTuple):
    """An open pull request, as a voter keeps it for all queries."""

    pull: OpenPull
    unanswered: Unanswered

    @property
    def names(self) -> set[str]:
        """It matches only a query that has one of these among its ``names_in``, unless its author
        can no longer write."""
        pull = self.pull
        notified = (each.name for each in self.unanswered.notices)
        return {pull.author, *notified, *(each.author for each in pull.verdicts)}


def names_in(access: AccessState, query: PullQuery) -> frozenset[str]:
    reviewer = Names.of(access, query.reviewer)
    return Names.of(access, query.author).own | reviewer.own | reviewer.asked_as


def reported(
    access: AccessState, query: PullQuery, pulls: Iterable[tuple[RepoId, Known]]
) -> Matches:
    """Selects a voter's reply."""
    authors = Names.of(access, query.author).own
    reviewer = Names.of(access, query.reviewer)
    is_about_another = query.reader not in reviewer.own
    known = {}
    authored = []
    waiting = []
    for repository, each in pulls:
        turn = _at_level(access.level, turn_of(access, repository, each.unanswered))
        if is_about_another and is_guest(access, query.reader, repository):
            notice = turn.for_guests().notice_for(reviewer)
        else:
            notice = turn.notice_for(reviewer)
        known[repository, each.pull.number] = turn, notice
        if notice:
            waiting.append(Item(repository, each.pull, notice))
        if each.pull.author in authors:
            authored.append(Item(repository, each.pull))

    def completed(item: Item) -> Item:
        repository = item.repository
        turn, notice = known[repository, item.pull.number]
        for_guest = is_guest(access, query.reader, repository)
        withheld = turn.unanswered.withheld if for_guest else frozenset()
        shown = []
        if item.pull.author in authors:
            shown = awaited(access, repository, turn, AWAITED_MAX + 1, for_guest=for_guest)
        pull = replace(
            item.pull,
            reviewers=tuple(each for each in item.pull.reviewers if each not in withheld),
            notice=_encoded(notice) if notice else None,
            awaited=tuple(map(_encoded, shown)),
            seen=turn.unanswered.seen_by(reviewer),
        )
        return item._replace(pull=pull)

    return Matches(list(map(completed, _newest(authored))), list(map(completed, _newest(waiting))))


def matches(
    access: AccessState, query: PullQuery, pulls: Iterable[tuple[RepoId, OpenPull]]
) -> Matches:
    """Selects among the pull requests of replies."""
    authors = Names.of(access, query.author).own
    authored = []
    waiting = []
    for repository, pull in pulls:
        if pull.author in authors:
            authored.append(Item(repository, pull))
        if pull.notice:
            waiting.append(Item(repository, pull, decoded(pull.notice)))
    return Matches(_newest(authored), _newest(waiting))


def awaited(
    access: AccessState,
    repository: RepoId,
    turn: Turn,
    count: int,
    *,
    for_guest: bool,
) -> list[Notice]:
    """Returns the first of those who are waited for."""
    shown = turn.for_guests() if for_guest else turn
    return list(islice(shown.awaited(access, repository), count))


def _at_level(level: int, turn: Turn) -> Turn:
    if Feature.WAITING_REASONS.allowed_at(level):
        return turn
    notices = tuple(each for each in turn.unanswered.notices if each.reason not in _NEW_REASONS)
    return Turn(replace(turn.unanswered, notices=notices))


def is_shown(access: AccessState, who: Who, repository: RepoId) -> bool:
    return access.lists.is_live(repository) and right_of(access, who, repository) >= Right.FETCH


def listed(access: AccessState, pull: Pull) -> OpenPull:
    """``pull`` must have its branch's present tip."""
    verdicts = (
        StandingVerdict(each.author, each.verdict == "approved", each.head)
        for each in standing_verdicts(access, pull)
    )
    return OpenPull(
        number=pull.number,
        title=pull.title,
        author=pull.author,
        head=str(pull.head),
        base=pull.base,
        head_oid=pull.head_oid,
        draft=pull.draft,
        created_ms=pull.created_ms,
        updated_ms=pull.updated_ms,
        comment_count=len(pull.comments),
        reviewers=pull.reviewers,
        verdicts=tuple(verdicts),
    )


def decoded(notice: PullNotice) -> Notice:
    return Notice(notice.name, Reason(notice.reason), notice.by, notice.id, notice.kind)


def _encoded(notice: Notice) -> PullNotice:
    return PullNotice(notice.name, notice.reason.value, notice.by, notice.id, notice.kind)


def cursor_of(repository: RepoId, number: int, updated_ms: int) -> PullCursor:
    """Links show a cursor, so it has only a checksum of the ID, which may be a former name."""
    return updated_ms, zlib.crc32(repository.encode()), number


def _recency(item: Item) -> tuple[int, RepoId, int]:
    return item.pull.updated_ms, item.repository, item.pull.number


def _newest(items: Iterable[Item]) -> list[Item]:
    """If there are too many, the requests for a review are kept, because a search needs those."""

    def importance(item: Item) -> tuple[bool, tuple[int, RepoId, int]]:
        return item.notice is not None and item.notice.reason in REQUESTS, _recency(item)

    kept = heapq.nlargest(PULLS_MAX + 1, items, key=importance)
    return [*sorted(kept[:PULLS_MAX], key=_recency, reverse=True), *kept[PULLS_MAX:]]
