"""A few flipped bytes, each found and repaired without an operator; ``python -m tests.repair.flips`` does hundreds."""

from pathlib import Path

import pytest

from tests.repair.flips import run


@pytest.mark.cluster
@pytest.mark.timeout(900)
@pytest.mark.parametrize("count", [2, pytest.param(6, marks=pytest.mark.slow)])
def test_flipped_bytes_are_found_and_repaired(count: int, tmp_path: Path) -> None:
    result = run(count=count, seed=4, folder=tmp_path)
    assert not result["missed"], result
    outcomes = result["outcomes"]
    assert outcomes.get("repaired", 0) + outcomes.get("rejoined", 0) == result["mattered"] >= count, "the fault fired"
