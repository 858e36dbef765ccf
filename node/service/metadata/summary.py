"""Combines the statuses of a commit for pages and for the API.

The latest report of a context counts, unless a protection rule lists the reporters of that context.
The summary then shows what such a rule would judge (``required.py``), so that no other writer can
hide a failure or supply a success. A commit may yet be pushed to any ref, so all rules of the
repository apply, whatever refs they cover.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.records.access.protection.reporters import limited_contexts
from node.service.access.authorizer import Access
from node.service.metadata.records import State, Status
from node.service.metadata.required import judge_of, latest_counted
from node.service.metadata.statuses import combined_state, latest

_WORST_FIRST = ("error", "failure", "pending", "success")


class ContextReports(NamedTuple):
    """The current reports of one context."""

    counted: Sequence[Status]
    """The report that counts, if any. Rules with different reporters may each count another one.
    The worst comes first."""
    ignored: Status | None = None
    """The latest report, if no rule counts it."""

    @property
    def state(self) -> State:
        return self.counted[0].state if self.counted else "pending"


@dataclass(frozen=True, slots=True)
class Summary:
    checks: Sequence[ContextReports]

    @property
    def state(self) -> State:
        return combined_state({check.state for check in self.checks})

    @property
    def statuses(self) -> list[Status]:
        """One status for each context that has a report that counts."""
        return [check.counted[0] for check in self.checks if check.counted]


class Summarizer:
    """Summarizes commits by the present rules of one repository."""

    def __init__(self, access: Access, repository: RepoId) -> None:
        self._reporters = {} if access.open else limited_contexts(access.state, repository)
        self._judge = judge_of(access.state, repository)

    def __call__(self, found: Sequence[Status]) -> Summary:
        """``found`` must be the statuses of one commit, newest first."""
        by_context = defaultdict[str, list[Status]](list)
        for status in found if self._reporters else ():
            by_context[status.context.casefold()].append(status)
        return Summary(
            [self._check(last, by_context[last.context.casefold()]) for last in latest(found)]
        )

    def _check(self, last: Status, reports: Sequence[Status]) -> ContextReports:
        lists = self._reporters.get(last.context.casefold())
        if not lists:
            return ContextReports([last])
        counted = {
            status
            for reporters in lists
            for status in latest_counted(reports, reporters, self._judge)
        }
        return ContextReports(_worst_first(counted), None if last in counted else last)


def _worst_first(statuses: Iterable[Status]) -> list[Status]:
    return sorted(statuses, key=lambda status: (_WORST_FIRST.index(status.state), -status.id))
