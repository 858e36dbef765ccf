"""Reports how each move of a branch was reviewed, and when no rule required that.

A report has three parts, which follow each other through its pages:

1. the times without a rule or with another repository under the name (``rule_history.py``), and
   the time before the history begins;
2. the merges of that earlier time, if a restore or a recovery has kept only their evidence;
3. the moves in the repository's history. A merge among them is shown with its evidence. A change
   of the default branch is listed too, because it changes what a clone checks out.

After a restore, these parts are repeated for each era of former history.
What history does not show gets a row of its own, so a report never looks complete by mistake.
"""

from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum
from math import inf
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct, structs

from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.period import Period, latest_ms
from node.common.ports.errors import HistorySkipped, ReadUnavailable
from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.register import Register
from node.protocol.model.times import END_MS
from node.records.catalog.former_history import Era
from node.records.pulls.records import Pull, branch_ref
from node.service.pulls.copies import copied_by
from node.service.pulls.former_history import FormerHistory, creation_of
from node.service.pulls.rule_history import (
    CHANGES_MAX,
    Cover,
    RuleHistory,
    Span,
    all_versions,
    versions_of,
)
from node.service.pulls.store import CLOSED_REFS, OPEN_REFS, PullStore

ROWS_PER_PAGE = 50
"""A page ends after the change that brings it to so many moves."""
VERSIONS_PER_PAGE = 4096
UPDATES_PER_PAGE = 50_000
WAIT_S = 120.0

_Number = Annotated[int, Meta(ge=0, le=2**53)]


class Finding(StrEnum):
    REVIEWED = "reviewed"
    """A merge with at least one approval, and as many as the rules required."""
    UNAPPROVED = "unapproved"
    """A merge without an approval, which no rule required."""
    EXEMPT = "exempt"
    """A merge with too few approvals, by somebody whom the rule exempts."""
    PUSHED = "pushed"
    """Any other creation, move or deletion of the branch."""
    NO_RULE = "no-rule"
    """A time in which no rule required an approval."""
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Row:
    """A move of the branch, or a range of time. An open end of a range is infinite."""

    finding: Finding
    at_ms: float
    until_ms: float | None = None
    version: int | None = None
    old: Oid = ZERO_OID
    new: Oid = ZERO_OID
    by: str = ""
    pull: Pull | None = None
    detail: str = ""


class Cursor(Struct, frozen=True, array_like=True):
    """Where the next page begins."""

    version: _Number
    last_version: _Number
    previous_ms: Annotated[int, Meta(ge=0, le=END_MS)] = 0
    """The time of the change before ``version``, or 0."""
    number: _Number | None = None
    """While kept merges remain, the last request that was examined."""
    era: _Number = 0
    """How many restores ago these versions were written. Version 0 is the start of an era."""


class Page(NamedTuple):
    rows: Sequence[Row]
    next: Cursor | None


@dataclass(frozen=True, slots=True)
class Question:
    register: Register
    branch: str
    period: Period
    client: str
    now: datetime

    @property
    def ref(self) -> RefName:
        return branch_ref(self.branch)


class ReviewReport:
    """Methods raise ``NodeError``. The caller checks rights."""

    def __init__(self, former: FormerHistory, store: PullStore, rules: RuleHistory) -> None:
        self._former = former
        self._store = store
        self._rules = rules
        self._turns = ConcurrencyLimiter(
            "reports of reviews", at_once=2, at_once_each=1, waiting=64, wait_s=WAIT_S
        )

    async def page(self, asked: Question, cursor: Cursor | None) -> Page:
        """A page may be empty although another follows. Rows are not sorted by time."""
        async with self._turns.turn(asked.register.repository, asked.client):
            eras = await self._former.eras(asked.register)
            number = cursor.era if cursor else 0
            if number > len(eras):
                raise ReadUnavailable("this node cannot read the history before the restore now")
            before = eras[number].era if number < len(eras) else None
            report = _EraReport(self._store, self._rules, asked.register, inf, before)
            if number:
                era = eras[number - 1]
                rules = self._rules.of_era(era)
                report = _EraReport(self._store, rules, era.register, era.era.saved_ms, before)
            rows, following = await report.page(
                asked, cursor if cursor and cursor.version else None
            )
        if following:
            return Page(rows, structs.replace(following, era=number))
        return Page(rows, Cursor(0, 0, era=number + 1) if before else None)


class _EraReport:
    """The report on a repository's own history, or on one era of its former history."""

    def __init__(
        self,
        store: PullStore,
        rules: RuleHistory,
        register: Register,
        until_ms: float,
        before: Era | None,
    ) -> None:
        """``register`` is that of the era, which ends at ``until_ms``, and follows ``before``."""
        self._history = rules.history
        self._store = store
        self._rules = rules
        self._register = register
        self._until_ms = until_ms
        self._before = before

    async def page(self, asked: Question, cursor: Cursor | None) -> Page:
        if cursor is None:
            return await self._times(asked)
        if cursor.number is not None:
            return await self._kept_merges(asked, cursor, cursor.number)
        return await self._moves(asked, cursor)

    async def _times(self, asked: Question) -> Page:
        register = self._register
        period = asked.period
        creation = await self._creation()
        created_ms = creation.at_ms if creation else -inf
        cause = copied_by(register, creation) if creation else ""

        # If the creation is lost, so that a restore cannot be ruled out, the gap gets a row.
        is_earlier = period.since_ms < created_ms
        earlier = Period(period.since_ms, min(created_ms, period.until_ms))
        rows = []
        if self._before:
            lost_ms = max(self._before.saved_ms, earlier.since_ms)
            if lost_ms < earlier.until_ms:
                detail = "a restore has lost any changes between the backup and the restore"
                rows.append(Row(Finding.UNKNOWN, lost_ms, earlier.until_ms, detail=detail))
        elif is_earlier and cause:
            detail = f"a {cause} has kept only the merges, and not the pushes or the rules"
            rows.append(Row(Finding.UNKNOWN, earlier.since_ms, earlier.until_ms, detail=detail))
        elif is_earlier and (period.since_ms > -inf or period.until_ms <= created_ms):
            rows += await self._before_creation(asked, earlier)

        # Moves are still searched in the future, where a wrong clock may have put them.
        has_begun = period.since_ms <= asked.now.timestamp() * 1000
        alive = Period(max(period.since_ms, created_ms), min(period.until_ms, self._until_ms))
        if has_begun and alive.since_ms < alive.until_ms:
            rows += map(_lapse, await self._rules.lapses(register, asked.ref, alive, asked.client))

        versions = await versions_of(self._history, register, period)
        number = 0 if cause and is_earlier and not self._before else None
        return Page(rows, Cursor(versions.start, versions.stop - 1, number=number))

    async def _before_creation(self, asked: Question, period: Period) -> list[Row]:
        """That time has a finding only if another repository had the name."""
        register = self._register
        if register.deleted_at_version:
            return [_lapse(Span(period.since_ms, period.until_ms, Cover.ELSEWHERE))]
        spans = await self._rules.lapses(register, asked.ref, period, asked.client)
        return [_lapse(each) for each in spans if each.cover is Cover.ELSEWHERE]

    async def _creation(self) -> Request | None:
        change = await creation_of(self._history, self._register)
        return change.requests[0] if change else None

    async def _kept_merges(self, asked: Question, cursor: Cursor, after: int) -> Page:
        register = asked.register
        creation = await self._creation()
        created_ms = creation.at_ms if creation else inf
        entries = [
            entry
            for entry in await self._store.entries(register, CLOSED_REFS)
            if entry.summary.number > after
            and entry.summary.commit
            and entry.summary.base == asked.branch
            and entry.summary.updated_ms >= asked.period.since_ms
        ]
        entries.sort(key=lambda entry: entry.summary.number)
        pulls = [each.pull for each in await self._store.load(register, entries[:ROWS_PER_PAGE])]
        rows = [
            _merge(pull)
            for pull in pulls
            if pull.evidence and pull.closed_ms < created_ms and pull.closed_ms in asked.period
        ]
        number = pulls[-1].number if len(entries) > len(pulls) else None
        return Page(rows, structs.replace(cursor, number=number))

    async def _moves(self, asked: Question, cursor: Cursor) -> Page:
        register = self._register
        known = all_versions(register)
        versions = range(max(cursor.version, known.start), min(cursor.last_version + 1, known.stop))
        version = versions.start
        previous_ms = cursor.previous_ms
        updates = 0
        rows: list[Row] = []
        found = self._history.forward(register, versions[:VERSIONS_PER_PAGE])
        try:
            async with aclosing(found) as entries:
                async for entry in entries:
                    rows += await self._rows_of(asked, entry.change, previous_ms)
                    version += 1
                    previous_ms = latest_ms(entry.change)
                    updates += entry.change.update_count
                    if len(rows) >= ROWS_PER_PAGE or updates >= UPDATES_PER_PAGE:
                        break
        except HistorySkipped:
            following, until_ms = await self._after_gap(register, range(version, versions.stop))
            since_ms = max(previous_ms or -inf, asked.period.since_ms)
            until_ms = min(until_ms, asked.period.until_ms)
            if since_ms <= until_ms:
                detail = f"no reachable node has versions {version} to {following - 1}"
                rows.append(Row(Finding.UNKNOWN, since_ms, until_ms, detail=detail))
            version = following
        has_more = version < versions.stop
        return Page(rows, Cursor(version, cursor.last_version, previous_ms) if has_more else None)

    async def _after_gap(self, register: Register, versions: range) -> tuple[int, float]:
        """Returns a readable version that follows an unreadable one, and its time. The gap begins
        with ``versions``. Doubling steps pass its end, and a bisection then finds it."""
        lost = versions.start
        found = versions.stop
        found_ms = inf
        step = 1
        while found - lost > 1:
            version = min(lost + step, (lost + found) // 2)
            try:
                entry = await self._history.at(register, version)
            except HistorySkipped:
                lost = version
                step *= 2
            else:
                found = version
                found_ms = latest_ms(entry.change)
        return found, found_ms

    async def _rows_of(self, asked: Question, change: Change, previous_ms: int) -> list[Row]:
        version = change.base.version + 1
        rows = []
        if warning := asked.period.clock_warning(previous_ms, change):
            rows.append(Row(Finding.UNKNOWN, previous_ms, version=version, detail=warning))
        ref = asked.ref
        for request in change.requests:
            if request.at_ms not in asked.period:
                continue
            for update in request.updates:
                if update.ref == ref and update.old != update.new:
                    row = await self._move(asked, request, update)
                    rows.append(replace(row, at_ms=request.at_ms, version=version))
            if change.kind is not ChangeKind.CREATE:
                rows += await self._new_default(asked, request, version)
        return rows

    async def _new_default(self, asked: Question, request: Request, version: int) -> list[Row]:
        """Returns a row if the request makes the branch the default one, or ends that. One that
        also moves refs has only chosen the first default branch."""
        if not request.head or request.updates or copied_by(self._register, request):
            return []
        before = await self._rules.default_before(self._register, version)
        if before == request.head or (before and asked.ref not in (before, request.head)):
            return []
        former = before.removeprefix("refs/heads/") if before else "an unknown one"
        present = request.head.removeprefix("refs/heads/")
        detail = f"the default branch was changed from {former} to {present}"
        return [
            Row(Finding.UNKNOWN, request.at_ms, version=version, by=request.actor, detail=detail)
        ]

    async def _move(self, asked: Question, request: Request, update: RefUpdate) -> Row:
        row = Row(Finding.PUSHED, request.at_ms, old=update.old, new=update.new, by=request.actor)
        if cause := copied_by(self._register, request):
            return replace(row, finding=Finding.UNKNOWN, detail=f"a {cause} has put it back")

        # Only a merge moves a branch while it takes a pull request from the open to the closed
        # ones.
        closed = [each.ref for each in request.updates if each.ref in CLOSED_REFS]
        was_open = any(each.ref in OPEN_REFS and each.old != ZERO_OID for each in request.updates)
        if closed and was_open:
            pull = await self._merged(asked, closed, update, request.at_ms)
            lost = replace(
                row, finding=Finding.UNKNOWN, detail="the pull request's record is missing"
            )
            return _merge(pull) if pull else lost
        if update.old == ZERO_OID:
            return replace(row, detail="the branch was created")
        return replace(row, detail="the branch was deleted") if update.deletes else row

    async def _merged(
        self, asked: Question, indexes: Sequence[RefName], update: RefUpdate, at_ms: int
    ) -> Pull | None:
        """After a rewind, two requests may have made the same move. The nearer in time counts."""
        entries = [
            entry
            for entry in await self._store.entries(asked.register, indexes)
            if (entry.summary.base, entry.summary.commit) == (asked.branch, update.new)
        ]
        stored = await self._store.load(asked.register, entries)
        merged_here = (each.pull for each in stored if each.pull.evidence)
        pulls = (pull for pull in merged_here if pull.base_oid == update.old)
        return min(pulls, key=lambda pull: abs(pull.closed_ms - at_ms), default=None)


_IMPORTED = "imported while open: only the importer vouches for its author and earlier pushers"
_LAPSES = {
    Cover.ELSEWHERE: (Finding.UNKNOWN, "the name led to another repository"),
    Cover.NONE: (Finding.NO_RULE, "no rule required an approval"),
    Cover.UNKNOWN: (
        Finding.UNKNOWN,
        f"the history that shows the rules is lost, or has more than {CHANGES_MAX:,} changes",
    ),
}


def _lapse(span: Span) -> Row:
    finding, detail = _LAPSES[span.cover]
    return Row(finding, span.since_ms, span.until_ms, by=span.by, detail=detail)


def _merge(pull: Pull) -> Row:
    evidence = pull.evidence
    assert evidence is not None, "the caller has selected merged pull requests"
    finding = Finding.REVIEWED if evidence.approvers else Finding.UNAPPROVED
    return Row(
        Finding.EXEMPT if evidence.exempt else finding,
        pull.closed_ms,
        old=pull.base_oid,
        new=evidence.commit,
        by=evidence.merged_by,
        pull=pull,
        detail=_IMPORTED if pull.imported else "",
    )
