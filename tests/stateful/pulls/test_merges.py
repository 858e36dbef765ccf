"""Runs one short seed. ``make test-merges`` runs more."""

import pytest

from tests.stateful.pulls.bugs import BUGS
from tests.stateful.pulls.oracle import Violation
from tests.stateful.pulls.run import run

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries")]


async def test_only_what_a_second_person_has_approved_reaches_the_protected_branch(tmp_path):
    counts = await run(tmp_path, seed=1, count=80)
    for situation in ("landed: ", "refused: "):
        assert any(name.startswith(situation) for name in counts), counts


@pytest.mark.long
async def test_an_applied_suggestion_cannot_get_round_the_rules_about_approvals(tmp_path):
    counts = await run(tmp_path, seed=3, count=40, favored="apply_a_suggestion")
    for situation in ("suggestion: applied", "suggestion: refused", "refused: approver has pushed"):
        assert counts[situation], counts


@pytest.mark.long
async def test_a_proposal_needs_a_second_person_and_is_built_only_after_its_release(tmp_path):
    counts = await run(tmp_path, seed=3, count=20, favored="offer_a_proposal")
    for situation in ("landed", "released", "waits for a release", "a late copy of a push"):
        assert counts[f"proposal: {situation}"], counts


@pytest.mark.long
async def test_an_imported_proposal_needs_a_new_approval_by_a_second_person(tmp_path):
    counts = await run(tmp_path, seed=3, count=5, favored="import_a_proposal")
    for situation in ("proposal: imported", "proposal: landed"):
        assert counts[situation], counts


def test_every_planted_bug_still_fits_the_code():
    for bug in BUGS.values():
        with bug.planted():
            pass


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
async def test_a_run_finds_a_planted_bug(tmp_path, name):
    with BUGS[name].planted(), pytest.raises(Violation):
        await run(tmp_path, seed=1, count=400, favored=BUGS[name].scenario)
