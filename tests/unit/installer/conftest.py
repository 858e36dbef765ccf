"""Provides a machine and simulated time."""

import os

import pytest

from tests.unit.installer.machine import Machine
from tools.installer import cluster


class Clock:
    def __init__(self) -> None:
        self.now = 0.0

    def time(self) -> float:
        return self.now

    monotonic = time

    def sleep(self, seconds: float) -> None:
        self.now += seconds


@pytest.fixture
def clock(monkeypatch):
    made = Clock()
    monkeypatch.setattr(cluster, "time", made)
    return made


@pytest.fixture
def fresh(tmp_path, monkeypatch, clock):
    """A machine without gitquorum."""
    umask = os.umask(0o022)
    made = Machine(tmp_path, monkeypatch)
    yield made
    made.stop()
    os.umask(umask)


@pytest.fixture
def machine(fresh):
    """A machine whose node runs release a, which supports level 3."""
    assert fresh.install("a", level=3) == 0
    fresh.start()
    return fresh
