"""A small dose of ``python -m tests.crash.killed``."""

import pytest

from tests.crash.killed import run


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
def test_a_start_that_looks_only_at_marked_repositories_misses_nothing() -> None:
    result = run(pushes=100, kills=1, idle=20)
    assert (result["lost"], result["unfinished"]) == (0, 0)
    assert result["replays"] > 0, "the kill came while something was unsynced"
