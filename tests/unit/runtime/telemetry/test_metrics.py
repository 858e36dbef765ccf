"""Checks that the table of metrics matches the instrumented code."""

import re
from pathlib import Path
from typing import get_args

from api.request_log import TIMED, RequestResult
from broker.codec import OUTDATED
from node.common.counts import Histogram
from node.runtime.telemetry.metrics import GIT_COMMANDS, METRICS, REFUSALS, TIMED_ROUTES
from node.runtime.telemetry.text import Reading, Text
from tests.support.metrics import JOBS_MAX, Figures

ROOT = Path(__file__).parents[4]


def found(folder: str, pattern: str) -> set[str]:
    return {
        word
        for path in (ROOT / folder).rglob("*.py")
        for word in re.findall(pattern, path.read_text())
    }


def test_all_label_values_are_declared_in_advance() -> None:
    assert set(REFUSALS) == found("broker", r'EnvelopeRefused\(\s*"([^"]+)"') | {OUTDATED}
    # The metric does not count the commands of a scratch repository.
    command = r'(?:arguments = |words = |git\.spawn\(\s*)\[\s*"([a-z][a-z-]+)"(?!.*\n.*scratch\.)'
    spawned = found("node/storage/git", command)
    assert set(GIT_COMMANDS) == spawned | {"pre-receive"}
    assert set(TIMED_ROUTES) == TIMED
    assert METRICS["requests_total"].labels["told"] == get_args(RequestResult)


def test_a_node_exports_at_most_850_series_with_two_peers_and_30_more_per_further_peer() -> None:
    def series(peers: int) -> int:
        return len(Figures(bytes(Text((), [f"node-{number}" for number in range(peers)]))).samples)

    optional = 2 * sum(metric.optional for metric in METRICS.values())
    assert series(2) + 20 + optional + 2 * JOBS_MAX <= 850
    assert 0 < series(3) - series(2) <= 30


def test_a_duration_counts_in_its_bucket_and_in_all_larger_buckets() -> None:
    histogram = Histogram()
    for seconds in (0.001, 0.0011, 0.3, 11):
        histogram.add(seconds)
    figures = Figures(bytes(Text([Reading("write_seconds", histogram)], ())))
    assert [
        figures("write_seconds_bucket", le=le)
        for le in ("0.001", "0.0025", "0.25", "0.5", "10.0", "+Inf")
    ] == [
        1,
        2,
        2,
        3,
        3,
        4,
    ]
    assert figures("write_seconds_count") == 4
    assert round(figures("write_seconds_sum"), 4) == 11.3021
