"""The verdict on a run's second half finds growth, and ignores peaks."""

import pytest

from tests.longruns.farm.samples import Sample, trends
from tests.support.farm import Job

HALF_S = 1350


def growing(job_s=lambda at: 0.3, **fields):
    """Each argument gives a figure as a function of the time."""
    times = range(0, HALF_S, 2)
    samples = [
        Sample(at, "node-1", 1, 140, 50, at / 10, at, 1)._replace(
            **{name: value_at(at) for name, value_at in fields.items()}
        )
        for at in times
    ]
    jobs = [Job(at, None, at - job_s(at), at) for at in times]
    return [trend.what for trend in trends(samples, jobs, 0, HALF_S) if trend.grows]


def test_steady_growth_of_each_figure_is_found():
    assert growing(memory_mb=lambda at: 140 + at / 100) == ["node-1, memory in MB"]
    assert growing(descriptors=lambda at: 50 + at // 60) == ["node-1, descriptors"]
    assert growing(job_s=lambda at: 0.3 + at / 5000) == ["time of a job in ms"]


def test_a_peak_at_the_end_is_not_growth():
    assert growing(memory_mb=lambda at: 200 if at > HALF_S - 60 else 140) == []


def test_a_restart_cannot_hide_growth():
    with pytest.raises(AssertionError, match="node-1 has stopped"):
        growing(pid=lambda at: at // 700)
