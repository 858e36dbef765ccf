"""Tests the alerts with promtool on synthetic series, and checks their entries in
docs/run/monitoring.md."""

import re
from pathlib import Path

import pytest

from tests.observability.programs import RULES, alerts, faster, installed, tool
from tests.observability.series import Scraped
from tests.observability.situations import SITUATIONS, rules_test

PAGE = Path(__file__).parents[2] / "docs/run/monitoring.md"


@pytest.mark.long
@installed
@pytest.mark.parametrize("name", SITUATIONS)
@pytest.mark.slow
def test_exactly_the_expected_alerts_fire(name: str, tmp_path: Path) -> None:
    (tmp_path / "rules_test.yml").write_text(rules_test(name))
    tool("promtool", "test", "rules", tmp_path / "rules_test.yml")


@installed
def test_promtool_accepts_the_rules() -> None:
    tool("promtool", "check", "rules", "--lint-fatal", RULES)


def test_every_alert_fires_in_some_situation() -> None:
    fired = {fires.split()[0] for each in SITUATIONS.values() for fires in each.fires}
    assert fired | {"Watchdog"} == set(alerts())


def test_the_situations_have_every_series_that_the_rules_read() -> None:
    scraped = {each["series"].partition("{")[0] for each in Scraped(0, busy=False).input_series()}
    read = re.findall(r"\bgitquorum_[\w:]+", RULES.read_text())
    assert {name for name in read if ":" not in name} <= scraped  # rules record the others


def test_the_alerts_and_their_documentation_match_one_to_one() -> None:
    entries = re.findall(
        r"^### (.*)", PAGE.read_text().partition("## What to do when")[2], re.MULTILINE
    )
    assert entries == list(alerts())
    for name, rule in alerts().items():
        assert rule["annotations"]["runbook"] == f"docs/run/monitoring.md#{name.lower()}"
        assert rule["annotations"]["help"] == f"gitquorum manual run/monitoring#{name.lower()}"


def test_the_documentation_states_the_severity_and_delay_of_every_alert() -> None:
    for name, rule in alerts().items():
        wait = (
            f"after {rule['for'].replace('m', ' min').replace('h', ' h')}"
            if "for" in rule
            else "at once"
        )
        assert f"### {name}\n*{rule['labels']['severity']}, {wait}.*" in PAGE.read_text()


def test_speeding_up_the_rules_changes_only_their_durations() -> None:
    rule = "interval: 15s\nrecord: x:increase5m\nexpr: increase(x[5m]) > 60\nfor: 1h"
    assert (
        faster(rule, 15)
        == "interval: 1000ms\nrecord: x:increase5m\nexpr: increase(x[20000ms]) > 60\nfor: 240000ms"
    )
    assert not re.search(r"\b\d+[smhd]\b", faster(RULES.read_text(), 15))
