"""The plan that the options of ``schedule-backup`` make, and what it takes from an earlier one."""

import time

import pytest
from msgspec.structs import replace

from node.catalog.backup_schedules import Plan
from node.client.errors import CommandError
from node.command.schedule.options import USUAL, PlanOptions
from node.command.schedule.removals import dropped_retention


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


def test_an_update_changes_only_the_given_options():
    old = Plan("/backup", "node-1", every_h=1, at_minute=5, zone="Asia/Tokyo", keep=USUAL)
    new = PlanOptions(keep_monthly=36).updated(old, {"keep_monthly", "verify_every"})
    assert new == replace(old, verify_days=7, keep={"hourly": 24, "daily": 30, "monthly": 36})


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        (USUAL, {"monthly": 36}, ["stop keeping 24 hourly, 30 daily"]),
        (USUAL, USUAL | {"monthly": 36}, []),
        (USUAL, {}, []),
        ({}, USUAL, ["stop keeping all backups"]),
    ],
)
def test_only_a_shorter_retention_is_announced(old, new, said):
    assert list(dropped_retention(old, new)) == said


def test_an_update_never_makes_a_schedule_delete_that_has_kept_everything():
    old = Plan("/backup", "node-1", every_h=1, at_minute=5, keep={})
    with pytest.raises(CommandError, match="already keeps all"):
        PlanOptions(keep_monthly=36).updated(old, {"keep_monthly"})
