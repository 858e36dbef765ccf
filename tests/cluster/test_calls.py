"""An idle node polls nothing. A busy machine changes its number of Python calls far less than its time."""

import pytest

from bench.calls import idle_calls
from tests.support.cluster.sources import sources

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

IDLE = 1000
"""The expected calls per second, with access control on. About 250 of them probe the broker."""
GROWTH_MAX = 1.10
"""Runs on a busy machine differ by 4 %."""


def test_idle_node_stays_within_its_call_budget() -> None:
    source = sources().own
    if source is None:
        pytest.skip(sources().missing())
    calls = idle_calls(source.kind, source.image)
    print(f"Python calls of an idle node in a second: {calls}")  # noqa: T201
    assert 0 < min(calls.values()) <= GROWTH_MAX * IDLE, f"{calls}, not {IDLE}: something polls, or keeps the node awake"
