"""Describes the state of push mirrors, from the records and from what the nodes report."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from node.common.ports.mirrors import Cause, MirrorFailed
from node.protocol.messages import MirrorConflict, MirrorReport
from node.protocol.model.ids import RepoId
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import Hook, patterns_of, short_name
from node.records.access.rules import Ruling
from node.records.access.state import AccessState
from node.service.delivery.backlog import id_of
from node.service.delivery.mirrors.reports import revision_of

State = Literal["current", "behind", "failing", "paused", "unknown"]

_PAUSES = (Cause.PAUSED.value, Cause.HELD.value)


@dataclass(frozen=True, slots=True)
class MirrorProblem:
    repository: str
    """The repository's name, or an empty string if the whole mirror is affected."""
    code: str
    text: str
    conflicts: Sequence[MirrorConflict] = ()
    restore: str = ""


@dataclass(frozen=True, slots=True)
class MirrorState:
    name: str
    hook: Hook
    waiting: int = 0
    """The number of repositories with changes that the target lacks."""
    lag_s: float = 0.0
    problems: Sequence[MirrorProblem] = ()
    is_known: bool = True
    """Whether the nodes are sure that the other repositories equal their targets."""
    transferred: Sequence[str] = ()

    @property
    def state(self) -> State:
        if self.problems:
            return "paused" if all(each.code in _PAUSES for each in self.problems) else "failing"
        if self.waiting:
            return "behind"
        if not self.hook.repos:
            return "paused"  # its repositories are in the trash
        return "current" if self.is_known else "unknown"


class MirrorStates(list[MirrorState]):
    """One page of a listing."""

    next: str | None = None


class MirrorReports:
    """The nodes' reports on some mirrors."""

    def __init__(
        self, reports: Iterable[MirrorReport], *, is_complete: bool, undecided: Collection[str] = ()
    ) -> None:
        self._undecided = undecided
        self._is_complete = is_complete
        self._reports = defaultdict[str, list[MirrorReport]](list)
        for report in reports:
            self._reports[report.hook].append(report)

    def state(
        self, access: AccessState, name: str, shown: Hook, hold: MirrorFailed | None, now: datetime
    ) -> MirrorState:
        """``shown`` is the part of the mirror that the caller may see. Reports on its other
        repositories are left out."""
        revision = revision_of(access.hook(name) or shown)
        waited_s: dict[RepoId, float] = {}
        failures: dict[RepoId, MirrorReport] = {}
        # A former sender still reports its last failure, so the newest one comes last.
        reports = sorted(self._reports[id_of(name, shown)], key=lambda each: -each.problem_age_s)
        for report in reports:
            repository = report.repository
            if not _lists(access, shown, repository, now):
                continue
            waited_s[repository] = max(report.waited_s, waited_s.get(repository, 0.0))
            if report.cause and report.revision == revision:
                failures[repository] = report

        problems = [
            MirrorProblem(
                access.lists.name_of(key), each.cause, each.problem, each.conflicts, each.restore
            )
            for key, each in sorted(failures.items())
        ]
        return MirrorState(
            short_name(name),
            shown,
            len(waited_s),
            max(waited_s.values(), default=0.0),
            [MirrorProblem("", hold.cause.value, str(hold))] if hold else problems,
            self._is_complete and id_of(name, shown) not in self._undecided,
            hook_rights.transferred(access, shown),
        )


def _lists(access: AccessState, shown: Hook, repository: RepoId, now: datetime) -> bool:
    if hook_rights.ruling(access, shown, repository, 0, now) is Ruling.ALLOWED:
        return True
    # The mirror may have stopped with its creator, or with the repository's owner.
    name = access.lists.name_of(repository).lower()
    return not set(patterns_of(name)).isdisjoint(shown.repos)
