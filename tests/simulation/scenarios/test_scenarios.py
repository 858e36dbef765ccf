"""Every ``*.txt`` in this folder is a protocol scenario that must produce the same transcript every
time (see ``script.py``).

After an intended change of behaviour: ``pytest tests/simulation/scenarios --rewrite-transcripts``,
then read the diff line by line.
"""

from pathlib import Path

import pytest

from tests.simulation.scenarios.script import Script

SCENARIOS = sorted(Path(__file__).parent.glob("*.txt"))
assert SCENARIOS, "pytest would skip the tests below"


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_a_scenario_matches_its_transcript(path: Path, request: pytest.FixtureRequest) -> None:
    played = Script().play(path.read_text())
    if request.config.getoption("--rewrite-transcripts"):
        path.write_text(played)
    assert played == path.read_text()


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_every_scenario_ends_with_equal_journals_and_no_undecided_change(path: Path) -> None:
    lines = path.read_text().splitlines()
    ending = [line for line in lines if "; promised " in line][-3:]
    positions = {line.split("committed version ")[1].split(";")[0] for line in ending}
    assert len(positions) == 1
    assert not any("in doubt" in line for line in ending)
