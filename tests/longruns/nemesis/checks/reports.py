"""Checks what stock git has reported to its users against the guarantee for pushes.

If git reports success for a ref, or that it is up to date, the ref had the pushed value at some
moment while the command ran. If it reports a refusal, the command has not written the ref. After
any other report, the command may write the ref at any later time, or never.

Users return to earlier values, so a value does not identify its writer. The search for a
linearization therefore follows the values that each ref has in the repository's final history.
It must find a different command for each write, so it also detects a command that wrote twice.
Nothing excuses a second write.

One write may come late: a command that was refused may still write the ref once, if its first POST
was in transit when git ended.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from math import inf

from tests.longruns.nemesis.checks.chains import Change
from tests.longruns.nemesis.checks.linearizability import Call, Finding, Verdict, check
from tests.longruns.nemesis.checks.refusals import LIMIT_S, RECOVERY_S, Outage
from tests.longruns.nemesis.git_client import UNSENT
from tests.longruns.nemesis.history import ZERO, Post, short


class Told(StrEnum):
    """What git has said about one ref."""

    SUCCESS = "success"
    UP_TO_DATE = "up to date"
    REFUSED = "refused"
    UNKNOWN = "unknown"
    LISTED = "listed"
    """The value comes from ``git ls-remote``."""


@dataclass(frozen=True, slots=True)
class Report:
    """One command's report on one ref. ``value`` is ``ZERO`` for a deleted or missing ref."""

    ref: str
    value: str
    told: Told
    start: float
    end: float
    code: int = 0
    node: int = 0
    output: str = ""
    posts: tuple[Post, ...] = ()

    def __str__(self) -> str:
        when = f"{self.start:.3f}–{self.end:.3f}"
        summary = f"{when} node-{self.node} {short(self.value)} {self.told}, exit {self.code}"
        return "; ".join([summary, *map(str, self.posts)])

    def overlaps(self, start: float, end: float) -> bool:
        return self.start <= end and start <= self.end


def told_about(ref: str, out: str, err: str) -> Told:
    """Interprets the output of ``git push --porcelain`` for one ref."""
    line = re.search(rf"^(.)\t[^\t]*:{re.escape(ref)}\t(.*)$", out, re.MULTILINE)
    if line is None:
        return Told.REFUSED if UNSENT.search(err) else Told.UNKNOWN
    flag, summary = line.groups()
    if flag == "=":
        return Told.UP_TO_DATE
    if flag in " +-*":
        return Told.SUCCESS
    if "rejected]" in summary and "outcome unknown" not in summary:
        return Told.REFUSED
    return Told.UNKNOWN


def written_values(chain: Sequence[Change]) -> dict[str, list[str]]:
    """Returns the values that a history has given to each ref, in order."""
    written = defaultdict(list)
    for change in chain:
        for request in change.requests:
            for update in request.updates:
                if update.old != update.new:
                    written[update.ref].append(update.new)
    return written


def check_reports(
    reports: Sequence[Report],
    written: Mapping[str, Sequence[str]],
    outages: Sequence[Outage] = (),
) -> list[str]:
    """Describes the violations. Each ref must be missing at first, and have no other writers."""
    by_ref = defaultdict(list)
    for report in reports:
        by_ref[report.ref].append(report)
    violations = []
    for ref, own in by_ref.items():
        model = RefModel(written.get(ref, ()))
        finding = check(model, list(_calls(own)))
        if finding.verdict is not Verdict.LINEARIZABLE:
            violations.append(f"{ref}: {_explained(finding, model, own)}")
        violations += [f"{ref}: {each}" for each in _wrong_failures(own, outages)]
    return violations


class RefModel:
    """The state is the number of writes so far. The action ``None`` demands that none is left."""

    initial = 0

    def __init__(self, written: Sequence[str]) -> None:
        self.values = (ZERO, *written)

    def step(self, state: int, action: Report | None) -> tuple[int, ...]:
        is_last = state == len(self.values) - 1
        if action is None:
            return (state,) if is_last else ()
        if self.values[state] == action.value and action.told is not Told.UNKNOWN:
            return (state,)
        if is_last or self.reads(action):
            return ()
        return (state + 1,) if self.values[state + 1] == action.value else ()

    def reads(self, action: Report | None) -> bool:
        return action is None or action.told in (Told.UP_TO_DATE, Told.LISTED)


def _wrong_failures(reports: Sequence[Report], outages: Sequence[Outage]) -> Iterator[str]:
    for report in reports:
        if report.code == 0 and report.told in (Told.REFUSED, Told.UNKNOWN):
            yield f"exit code 0 without success: {report}\n{report.output}"
        if report.told is Told.UNKNOWN and not _may_be_unknown(report, reports, outages):
            yield f"unknown without a cause: {report}\n{report.output}"


def _calls(reports: Sequence[Report]) -> Iterator[Call[Report | None]]:
    """Yields at most one call for each report."""
    for report in reports:
        has_copy_in_transit = any(not post.answer for post in report.posts[:-1])
        if report.told is not Told.REFUSED:
            end = inf if report.told is Told.UNKNOWN else report.end
            yield Call(report.start, end, report, effect=report.value)
        elif has_copy_in_transit:
            yield Call(report.end, inf, replace(report, told=Told.UNKNOWN), effect=report.value)
    afterwards = max(report.end for report in reports) + 1
    yield Call(afterwards, afterwards, None)


def _may_be_unknown(report: Report, reports: Sequence[Report], outages: Sequence[Outage]) -> bool:
    if any(post.dropped for post in report.posts):
        return True
    if report.end - report.start >= LIMIT_S:
        return True
    if any(report.overlaps(outage.start, outage.end + RECOVERY_S) for outage in outages):
        return True
    # A node cannot tell the loser of a race from the repeat of an earlier, identical push.
    rivals = (each for each in reports if each.told in (Told.SUCCESS, Told.UNKNOWN))
    return any(each is not report and report.overlaps(each.start, each.end) for each in rivals)


def _written_twice(model: RefModel, reports: Sequence[Report]) -> Report | None:
    """Finds the only push of a value that the ref has been given more than once."""
    pushes = [report for report in reports if not model.reads(report)]
    pushed = Counter(push.value for push in pushes)
    written = Counter(model.values[1:])
    return next((each for each in pushes if pushed[each.value] == 1 < written[each.value]), None)


def _explained(finding: Finding[Report | None], model: RefModel, reports: Sequence[Report]) -> str:
    assert finding.stuck is not None
    stuck = finding.stuck.action
    if repeated := _written_twice(model, reports):
        problem = f"one git push was written twice: {repeated}"
    elif stuck is None:
        problem = "no command accounts for a write"
    else:
        problem = f"no order of the commands explains {stuck}\n{stuck.output}"
    lines = [f"{finding.verdict.value}: {problem}"]
    lines.append(f"  values: {' '.join(map(short, model.values))}")
    lines.append(f"  writes explained: {max(finding.states)}")
    lines += [f"  {report}" for report in reports if report.start <= finding.stuck.end][-10:]
    return "\n".join(lines)
