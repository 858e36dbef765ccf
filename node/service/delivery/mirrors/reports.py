"""Describes what a node's mirrors have yet to send, for listings and metrics.
This module does no I/O, and callers pass in the time."""

from collections.abc import Iterator, Sequence
from itertools import chain, islice

from node.protocol.messages import MirrorReport
from node.protocol.model.ids import digest_of
from node.records.access.hooks.hooks import Hook
from node.records.access.records import encode
from node.service.delivery.backlog import Backlog

REPORTS_MAX = 1000
REPORTS_EACH_MAX = 100
CONFLICTS_MAX = 500
"""The number of conflicts that all reports together list."""


def revision_of(mirror: Hook) -> str:
    """Identifies a state of the record. A failure under an earlier one, such as with an old token,
    is not shown."""
    return digest_of(encode(mirror).decode())[:16]


def undecided(backlogs: Sequence[Backlog]) -> Iterator[str]:
    """Yields the mirrors of which a repository may differ from its target without being
    reported."""
    count = _reports_each(backlogs)
    return (each.id for each in backlogs if len(each.waiting) > count or each.is_comparing)


def _reports_each(backlogs: Sequence[Backlog]) -> int:
    return max(2, min(REPORTS_EACH_MAX, REPORTS_MAX // (len(backlogs) or 1)))


def reports_of(backlogs: Sequence[Backlog], now: float) -> Iterator[MirrorReport]:
    """Reports the repository of each mirror that has waited longest, then those that fail, and then
    others."""
    count = _reports_each(backlogs)
    room = CONFLICTS_MAX
    for backlog in backlogs:
        oldest = list(islice(backlog.behind(), count))
        chosen = dict.fromkeys(chain(oldest[:1], islice(backlog.failures, count), oldest))
        for repository in islice(chosen, count):
            waited_s = now - backlog.waiting[repository].since_at
            if repository not in backlog.failures:
                yield MirrorReport(backlog.id, repository, waited_s)
                continue
            failure, failed_at = backlog.failures[repository]
            conflicts = failure.conflicts[:room]
            room -= len(conflicts)
            yield MirrorReport(
                backlog.id,
                repository,
                waited_s,
                revision=revision_of(backlog.hook),
                cause=failure.cause.value,
                problem=str(failure),
                problem_age_s=now - failed_at,
                conflicts=conflicts,
                restore=failure.restore,
            )
