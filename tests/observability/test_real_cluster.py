"""Runs Debian's Prometheus and Alertmanager against real nodes.
Only the durations differ from an operator's setup."""

import json
import math
import os
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from node.runtime.telemetry.metrics import METRICS, PREFIX
from tests.observability.programs import RULES, fetch, installed, tool
from tests.observability.wake import wake
from tests.observability.watched import Watched, watched
from tests.support.cluster.harness import NODES, Cluster, Work
from tests.support.waiting import wait
from tools import dashboard

pytestmark = [installed, pytest.mark.cluster, pytest.mark.timeout(600)]

TIMES = 15
"""At this speedup, Prometheus scrapes once a second.
Nodes cache their metrics for a second, so more speed would not help."""

NEEDS_TLS = "gitquorum_certificate_end_timestamp_seconds"
NEEDS_SCHEDULE = {f"{PREFIX}backup_{each}" for each in ("overdue", "unverified")}
NEEDS_OLD_TOKEN = "gitquorum_token_end_timestamp_seconds"
ABSENT = {NEEDS_TLS, NEEDS_OLD_TOKEN, *NEEDS_SCHEDULE}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with closing(Cluster(tmp_path, "direct")) as started:
        started.up()
        yield started


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small disk")
def test_the_receiver_is_notified_of_the_start_and_end_of_each_fault(tmp_path: Path) -> None:
    night = wake(tmp_path, TIMES, one_in=2)
    sys.stdout.write("\n".join(night.lines) + "\n")
    assert night.pushes["no hook"] > 0
    assert night.pushes["ok"] > 0


@pytest.mark.long
def test_every_series_used_by_a_graph_or_rule_exists(cluster: Cluster, tmp_path: Path) -> None:
    # Written by ``gitquorum up``.
    tool("promtool", "check", "config", cluster.home / "prometheus.yml")
    name = cluster.create()
    work = Work.init(tmp_path / "work")
    with watched(cluster, tmp_path, TIMES) as watch:

        def all_have_values() -> bool:
            work.commit()
            work.git("push", cluster.url(1, name), "HEAD:main")
            shutil.rmtree(cluster.clone(2, name, tmp_path / "copy").path)
            empty[:] = [query for query in queries() if not has_a_number(watch, query)]
            return not empty

        def all_have_series() -> bool:
            """This check is retried, because a late scrape makes a node's series disappear until
            the next scrape."""
            missing.difference_update([each for each in missing if watch.prometheus.query(each)])
            return missing <= ABSENT

        empty: list[str] = []
        missing = selectors()
        try:
            wait(all_have_values, 90, "every graph has a value", 1.0)
        finally:
            sys.stdout.write("\n".join(empty))
        wait(
            lambda: {rule["health"] for rule in watch.prometheus.rules()} == {"ok"},
            30,
            "every rule is evaluated",
            0.5,
        )
        with suppress(AssertionError):  # reported below
            wait(all_have_series, 60, "every rule finds its series", 0.5)
        assert missing == ABSENT
        assert {each.removeprefix(PREFIX) for each in ABSENT} <= METRICS.keys()
    for node in NODES:
        tool("promtool", "check", "metrics", stdin=fetch(f"{cluster.metrics_url(node)}/metrics"))


def test_every_label_value_in_the_rules_is_exported_by_the_nodes() -> None:
    """A selector with several values still matches series if one value is misspelt, so each value
    is checked."""
    for selector in selectors() | {each for query in queries() for each in selectors(query)}:
        name = selector.partition("{")[0].removeprefix(PREFIX).removesuffix("_bucket")
        for label, values in re.findall(r'(\w+)[=!]~?=?"([^"]*)"', selector):
            if label not in ("job", "cluster") and name in METRICS:
                assert set(values.split("|")) <= set(METRICS[name].labels[label]), selector


def queries() -> list[str]:
    """Returns the dashboard's queries, with their variables filled in as Grafana would."""
    text = (
        dashboard.FILE.read_text()
        .replace("$cluster", "gitquorum")
        .replace("$__rate_interval", "1m")
    )
    return [
        target["expr"]
        for panel in json.loads(text)["panels"]
        for target in panel.get("targets", ())
    ]


def selectors(text: str = RULES.read_text()) -> set[str]:
    return set(re.findall(r"\b(?:up\{.*?\}|[\w:]*gitquorum_[\w:]+(?:\{.*?\})?)", text))


def has_a_number(watch: Watched, query: str) -> bool:
    return any(math.isfinite(value) for _, value in watch.prometheus.query(query))
