"""``schedule-backup --at`` means this machine's clock, in summer as in winter."""

import time

import pytest

from node.command.schedule.options import PlanOptions


@pytest.fixture
def set_zone(monkeypatch):
    def set_to(setting):
        monkeypatch.setenv("TZ", setting)
        time.tzset()

    yield set_to
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize("setting", ["Europe/Berlin", ":/usr/share/zoneinfo/Europe/Berlin"])
def test_a_schedule_has_the_time_zone_of_the_machine(set_zone, setting):
    set_zone(setting)
    if time.timezone == 0:
        pytest.skip("this machine has no time zone database")
    plan = PlanOptions(at="02:30").plan("/backup/git", "node-1")
    assert plan.zone == "Europe/Berlin"
    assert plan.at_minute == 150


def test_the_time_in_a_zone_without_a_name_is_converted_to_utc(set_zone):
    set_zone("XYZ-3")
    plan = PlanOptions(at="02:30").plan("/backup/git", "node-1")
    assert plan.zone == ""
    assert plan.at_minute == 23 * 60 + 30
