"""A small push costs no more Python calls than it did. A busy machine changes this number far less than its time."""

import pytest

from bench.call_table import events, row_of
from bench.calls import ALONE, count_calls, idle_calls
from tests.cluster.sources import sources

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

MEASURED = {"coordinator": 3500, "voter": 1600}
"""Of one push alone, with RabbitMQ and Python 3.11."""
IDLE = 960
"""A second, with access rights. About 250 of them probe the broker."""
WATCHING_MAX = 40
"""Of those on the coordinator, for metrics and logs."""
GROWTH_MAX = 1.10
"""Runs on a busy machine differ by 4 %."""

ADVICE = """
To see which functions have grown:
    python -m bench.calls --clients 0 --json >/tmp/before.json     at the commit before yours
    python -m bench.calls --clients 0 --compare /tmp/before.json   at yours
If the push is worth it, write the new figures into MEASURED, and say in the commit what they buy."""


@pytest.mark.alone
def test_a_push_costs_no_more_calls_than_it_did() -> None:
    """The pushes of one second are placed and synced together. Beside other tests they were fewer, and cost 15 % more each."""
    source = sources().own
    if source is None:
        pytest.skip(sources().missing())
    calls = count_calls(source.kind, image=source.image)
    sums = {role: round(loads[ALONE].total()) for role, loads in calls.items()}
    print(f"Python calls of one push: {sums}")  # noqa: T201  # pytest shows it with a failure, or with -rP
    silent = [event for event, times in events(calls["coordinator"][ALONE]).items() if times <= 0]
    assert not silent, "no push calls the functions that EVENTS in bench/call_table.py names for these: were they renamed?"
    rows = ((row_of(function.partition(":")[0]), times) for function, times in calls["coordinator"][ALONE].items())
    assert 0 < sum(times for row, times in rows if row == "metrics and logs") <= WATCHING_MAX
    assert all(sums[role] <= GROWTH_MAX * MEASURED[role] for role in MEASURED), f"{sums} calls, not {MEASURED}{ADVICE}"


def test_an_idle_node_makes_no_more_calls_than_it_did() -> None:
    source = sources().own
    if source is None:
        pytest.skip(sources().missing())
    calls = idle_calls(source.kind, source.image)
    print(f"Python calls of an idle node in a second: {calls}")  # noqa: T201
    assert 0 < min(calls.values()) <= GROWTH_MAX * IDLE, f"{calls}, not {IDLE}: something polls, or keeps the node awake"
