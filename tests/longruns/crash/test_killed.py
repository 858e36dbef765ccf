"""A short run of ``python -m tests.longruns.crash.killed``."""

import pytest

from tests.longruns.crash.killed import run


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.long
def test_no_push_is_lost_although_startup_skips_idle_repositories() -> None:
    result = run(pushes=100, kills=1, idle=20)
    assert result["lost"] == 0
    assert result["unfinished"] == 0
    assert result["replays"] > 0, "the kill came while something was unsynced"
