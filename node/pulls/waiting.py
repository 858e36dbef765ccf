"""Decides which open requests wait for a person, and which of them a list shows."""

import heapq
from collections.abc import Collection, Iterable
from enum import Enum
from typing import NamedTuple

from node.access.rules import Right, Who, right_of
from node.access.state import AccessState
from node.protocol.model.ids import RepoId
from node.protocol.queries import PULLS_MAX, OpenPull, PullQuery, StandingVerdict
from node.pulls.records import Pull
from node.pulls.requirements import standing_verdicts


class Reason(Enum):
    """Why a request waits for a reviewer."""

    REQUESTED = "requested"
    VETOED = "vetoed"
    """The head has changed since the reviewer requested changes."""
    APPROVED = "approved"
    """The head has changed since the reviewer approved. The approval may still count."""


class Item(NamedTuple):
    repository: RepoId
    pull: OpenPull
    reason: Reason | None = None
    """It is set in a reviewer's list."""


class Matches(NamedTuple):
    """Both lists begin with the most recently updated request. Each has one more than
    ``PULLS_MAX`` if there are more."""

    authored: list[Item]
    to_review: list[Item]


def matches(
    access: AccessState, query: PullQuery, pulls: Iterable[tuple[RepoId, OpenPull]]
) -> Matches:
    authors = _names_of(access, query.author)
    reviewers = _names_of(access, query.reviewer)
    authored = []
    to_review = []
    for repository, pull in pulls:
        if pull.author in authors:
            authored.append(Item(repository, pull))
        if reason := _reason(pull, reviewers):
            to_review.append(Item(repository, pull, reason))
    return Matches(_newest(authored), _newest(to_review))


def is_shown(access: AccessState, who: Who, repository: RepoId) -> bool:
    return access.lists.is_live(repository) and right_of(access, who, repository) >= Right.FETCH


def people_of(access: AccessState, query: PullQuery) -> frozenset[str]:
    """Returns the names of which a matching request has at least one in ``people_in``."""
    return _names_of(access, query.author) | _names_of(access, query.reviewer)


def people_in(pulls: Iterable[OpenPull]) -> frozenset[str]:
    names = set[str]()
    for pull in pulls:
        names.update([pull.author], pull.reviewers, (each.author for each in pull.verdicts))
    return frozenset(names)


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
        head=pull.head,
        base=pull.base,
        head_oid=pull.head_oid,
        draft=pull.draft,
        created_ms=pull.created_ms,
        updated_ms=pull.updated_ms,
        comment_count=len(pull.comments),
        reviewers=pull.reviewers,
        verdicts=tuple(verdicts),
    )


def _reason(pull: OpenPull, names: Collection[str]) -> Reason | None:
    if any(reviewer in names for reviewer in pull.reviewers):
        return Reason.REQUESTED
    for verdict in pull.verdicts:
        if verdict.author in names and verdict.head != pull.head_oid:
            return Reason.APPROVED if verdict.approves else Reason.VETOED
    return None


def _names_of(access: AccessState, login: str) -> frozenset[str]:
    return frozenset(access.all_names(login) if login else ())


def _newest(items: Iterable[Item]) -> list[Item]:
    return heapq.nlargest(
        PULLS_MAX + 1, items, key=lambda each: (each.pull.updated_ms, each.repository)
    )
