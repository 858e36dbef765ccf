"""Checks that a few seeds pass, and that each bug fix is needed. ``make test-accidents`` runs many more seeds."""

import pytest

from tests.longruns.accidents.fixes import FIXES
from tests.longruns.accidents.seed import run

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", [0, 2, 70, 74, 206, 344])
def test_following_the_advice_of_doctor_repairs_operator_errors(seed):
    report = run(seed)
    assert not report.violation, "\n".join(report.trace)
    assert any(name.startswith("advice") for name in report.counts)


@pytest.mark.long
@pytest.mark.parametrize("fix", FIXES)
def test_each_disabled_fix_is_detected_by_a_seed(fix):
    assert not run(FIXES[fix].seed).violation
    with FIXES[fix].removed():
        assert run(FIXES[fix].seed).violation


@pytest.mark.long
def test_the_advice_works_on_real_processes():
    report = run(1, real=True)
    assert not report.violation, "\n".join(report.trace)
