"""A table shows only what a run has produced, and a run can be resumed."""

import re
from dataclasses import replace

import pytest

from tests import ROOT
from tests.proofs import proof as module
from tests.proofs.claims import PROOFS
from tests.proofs.page import Row, rows_of, table
from tests.proofs.proof import Proof
from tests.proofs.runs import Results, run_all

GOOD = Proof(
    "good",
    "It holds",
    "echo 1000 writes, 234 writes",
    1,
    "{} writes in {} rounds",
    (r"(\d+) writes", "writes"),
)


@pytest.fixture
def results(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "PYTHON", "")
    return Results(tmp_path)


def test_only_a_proof_that_passed_and_printed_its_figures_has_a_result(results):
    failing = replace(GOOD, name="failing", command="false")
    silent = replace(GOOD, name="silent", command="true")
    run_all([GOOD, failing, silent], results, 2, lambda _: None)
    rows = rows_of([GOOD, failing, silent, replace(GOOD, name="absent")], results, "")
    assert [(row.result, row.is_proven) for row in rows.values()] == [
        ("1,234 writes in 2 rounds", True),
        ("**Failed**", False),
        ("**No result**", False),
        ("**Not run**", False),
    ]


def test_a_row_keeps_its_result_and_release_until_the_proof_runs_again(results):
    failing = replace(GOOD, name="failing", command="false")
    proofs = [GOOD, failing]
    earlier = Row("It held for `main`", "0.3.0")
    page = table(proofs, dict.fromkeys(proofs, earlier))
    run_all([failing], results, 1, lambda _: None)
    assert rows_of(proofs, results, page) == {GOOD: earlier, failing: Row("**Failed**")}
    assert not earlier.is_proven


def test_a_changed_claim_does_not_keep_the_earlier_result(results):
    page = table([GOOD], {GOOD: Row("It held", "0.3.0")})
    wider = replace(GOOD, claim="It holds everywhere")
    assert rows_of([wider], results, page) == {wider: Row("**Not run**")}


def test_a_result_does_not_count_for_another_command(results):
    run_all([GOOD], results, 1, lambda _: None)
    assert Results(results.folder).has_passed(GOOD)
    assert not results.has_passed(replace(GOOD, command="echo 5 writes"))


def test_an_interruption_stops_the_running_proof_and_keeps_the_finished_one(results, monkeypatch):
    # The children of a background job ignore SIGINT.
    monkeypatch.setattr("tests.proofs.runs.STOPPING_S", 1)
    endless = replace(GOOD, name="endless", command="sleep 600", minutes=0.5)

    def interrupt(line):
        if line.startswith(endless.name):
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run_all([endless, GOOD], results, 1, interrupt)
    assert results.has_passed(GOOD)
    assert results.run_of(endless) is None


def test_the_manual_lists_exactly_the_commands_of_the_proofs():
    listed = re.findall(
        r"^\| .+? \| `(.+?)` \| ",
        (ROOT / "docs/internals/verification.md").read_text(),
        re.MULTILINE,
    )
    assert listed == [proof.command for proof in PROOFS.values()]
