"""Checks that a few flipped bytes are repaired automatically.
``python -m tests.longruns.repair.flips`` flips hundreds."""

from pathlib import Path

import pytest

from tests.longruns.repair.flips import run


@pytest.mark.cluster
@pytest.mark.timeout(900)
@pytest.mark.slow
@pytest.mark.long
def test_flipped_bytes_are_found_and_repaired(tmp_path: Path) -> None:
    result = run(count=6, seed=4, folder=tmp_path)
    assert not result["missed"], result
    outcomes = result["outcomes"]
    assert outcomes.get("repaired", 0) + outcomes.get("rejoined", 0) == result["mattered"] >= 6, (
        "the fault fired"
    )
