"""``gitquorum up`` waits for nodes that start slowly, on a fake clock."""

from itertools import count
from types import SimpleNamespace

import pytest

from node.cli.client.errors import Exit
from node.cli.deploy.local import start
from node.cli.deploy.local.start import wait_ready
from tests.support.exits import refused

NODES = (SimpleNamespace(id="node-1"),)


@pytest.fixture
def clock(monkeypatch):
    """Each pause takes ten seconds."""
    clock = SimpleNamespace(
        now=0, monotonic=lambda: clock.now, sleep=lambda _: setattr(clock, "now", clock.now + 10)
    )
    monkeypatch.setattr(start, "time", clock)
    monkeypatch.setattr(start.processes, "running", lambda _: True)
    return clock


def test_a_node_that_reports_progress_gets_more_time(clock, monkeypatch):
    monkeypatch.setattr(
        start, "why_not_ready", lambda *_: f"step {clock.now // 50}" if clock.now < 150 else None
    )
    wait_ready(NODES, 60)
    assert clock.now == 150


@pytest.mark.parametrize(("step", "seconds"), [(0, 60), (1, 300)])
def test_the_wait_ends_without_progress_and_at_its_limit(clock, monkeypatch, step, seconds):
    reasons = map(str, count(0, step))
    monkeypatch.setattr(start, "why_not_ready", lambda *_: next(reasons))
    with refused(Exit.UNAVAILABLE, f"not ready after {seconds} s"):
        wait_ready(NODES, 60)
