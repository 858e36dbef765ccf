"""The checker of git's reports accepts what the guarantee allows, and nothing else."""

import pytest

from tests.longruns.nemesis.checks.refusals import Outage
from tests.longruns.nemesis.checks.reports import Report, Told, check_reports, told_about
from tests.longruns.nemesis.history import ZERO, Post

REF = "refs/heads/main"
REPEATED = (Post(1, "200; ok", "drop-answer"), Post(2, "200; ok"))
OVERTAKEN = (Post(1, "", "drop-in-flight"), Post(2, "200; ok"))


def report(value, start, told=Told.SUCCESS, seconds=0.5, posts=()):
    code = 1 if told in (Told.REFUSED, Told.UNKNOWN) else 0
    return Report(REF, value, told, start, start + seconds, code, posts=posts)


A_THEN_B = [report("a", 1), report("b", 2)]

# Each case has the reports that follow ``A_THEN_B``, and all values that the ref has had.
TRUE = {
    "a rollback": ([report("a", 3)], "aba"),
    "two identical pushes at once": ([report("c", 3), report("c", 3)], "abc"),
    "up to date for a moment": ([report("a", 2, Told.UP_TO_DATE, seconds=5)], "ab"),
    "deleting twice": ([report(ZERO, 3), report(ZERO, 4)], ["a", "b", ZERO]),
    "an unknown push without effect": ([report("c", 3, Told.UNKNOWN, posts=REPEATED)], "ab"),
    "an unknown push with a late effect": ([report("c", 0, Told.UNKNOWN, posts=REPEATED)], "abc"),
    "many unknown pushes, of which some are written": (
        [report(value, 3, Told.UNKNOWN, posts=REPEATED) for value in "cd" * 30],
        "ab" + "cd" * 10,
    ),
    "a refusal whose first copy arrives after git has ended": (
        [report("c", 3, Told.REFUSED, posts=OVERTAKEN)],
        "abc",
    ),
}
FALSE = {
    "a rollback that was not written": ([report("a", 3)], "ab"),
    "a deletion that was not written": ([report(ZERO, 3)], "ab"),
    "up to date with a former value": ([report("a", 3, Told.UP_TO_DATE)], "ab"),
    "up to date, but written": ([report("a", 3, Told.UP_TO_DATE)], "aba"),
    "a success before its write": ([report("c", 0)], "abc"),
    "a refusal that was written": ([report("a", 3, Told.REFUSED)], "aba"),
    "a stale listing": ([report("a", 3, Told.LISTED)], "ab"),
    "a push that git sent once, and that came back": (
        [report("c", 3, posts=REPEATED[-1:]), report("b", 4)],
        "abcbc",
    ),
}
WRITTEN_TWICE = {
    "a repeat after a rollback": [report("c", 3, seconds=5, posts=REPEATED), report("b", 4)],
    "a repeat with an unknown outcome": [
        report("c", 3, Told.UNKNOWN, posts=OVERTAKEN),
        report("b", 4),
    ],
    "a copy that arrives after git has ended": [report("c", 3, posts=OVERTAKEN), report("b", 4)],
    "a repeat after the same token has read the refs": [
        report("c", 3, seconds=5, posts=REPEATED),
        report("b", 4),
        report("b", 5, Told.UP_TO_DATE),
    ],
}


@pytest.mark.parametrize(("reports", "values"), TRUE.values(), ids=TRUE)
def test_true_reports_pass(reports, values):
    assert check_reports(A_THEN_B + reports, {REF: values}) == []


@pytest.mark.parametrize(("reports", "values"), FALSE.values(), ids=FALSE)
def test_false_reports_are_found(reports, values):
    (violation,) = check_reports(A_THEN_B + reports, {REF: values})
    assert "not linearizable" in violation


@pytest.mark.parametrize("reports", WRITTEN_TWICE.values(), ids=WRITTEN_TWICE)
@pytest.mark.parametrize("outages", [[], [Outage("isolate", 2.9, 9, (1, 2))]])
def test_nothing_excuses_a_push_that_is_written_twice(reports, outages):
    (violation,) = check_reports(A_THEN_B + reports, {REF: "abcbc"}, outages)
    assert "one git push was written twice" in violation


def test_an_unknown_outcome_needs_a_cause():
    reports = [report("a", 100, Told.UNKNOWN)]
    assert check_reports(reports, {}, [Outage("kill", 98, 99)]) == []
    (violation,) = check_reports(reports, {}, [Outage("kill", 1, 2)])
    assert "unknown without a cause" in violation


def test_exit_code_0_needs_a_success():
    (violation,) = check_reports([Report(REF, "a", Told.REFUSED, 1, 2, code=0)], {})
    assert "exit code 0" in violation


@pytest.mark.parametrize(
    ("out", "err", "told"),
    [
        (f" \tb:{REF}\ta..b", "", Told.SUCCESS),
        (f"-\t:{REF}\t[deleted]", "", Told.SUCCESS),
        (f"=\ta:{REF}\t[up to date]", "", Told.UP_TO_DATE),
        (f"*\ta:{REF}2\t[new branch]\n!\ta:{REF}\t[remote rejected] (busy)", "", Told.REFUSED),
        (
            "",
            "fatal: unable to access 'http://h/': The requested URL returned error: 503",
            Told.REFUSED,
        ),
        (f"!\ta:{REF}\t[remote failure] (remote failed to report status)", "", Told.UNKNOWN),
        ("", "error: RPC failed; HTTP 503 curl 22", Told.UNKNOWN),
    ],
)
def test_each_ref_is_judged_by_its_own_line(out, err, told):
    assert told_about(REF, out, err) is told
