"""The check of grants and revocations finds late revocations and lost grants, and nothing else."""

import pytest

from tests.longruns.nemesis.checks.grants import Change, Probe, check_grants

CHANGES = {"ada": [Change(True, 0, 1), Change(False, 10, 11), Change(True, 20)]}
GOOD = [Probe("ada", 1, 2, 3, True), Probe("ada", 1, 15, 16, False)]


@pytest.mark.parametrize(
    ("start", "end", "allowed", "finding"),
    [
        (0.5, 2, False, ""),
        (2, 3, False, "after a grant"),
        (9, 10.5, False, ""),
        (13.9, 19, True, ""),
        (14.1, 15, True, "after a revocation"),
        (19, 21, True, ""),
        (30, 31, False, ""),
    ],
)
def test_a_probe_is_judged_by_the_latest_acknowledged_change(start, end, allowed, finding):
    bad = check_grants(CHANGES, [*GOOD, Probe("ada", 2, start, end, allowed)], max_age_s=3).bad
    assert [finding in each for each in bad] == ([True] if finding else [])


def test_a_run_that_has_checked_no_revocation_fails():
    assert check_grants(CHANGES, GOOD[:1], max_age_s=3).bad == [
        "there were no reads after a revocation"
    ]
