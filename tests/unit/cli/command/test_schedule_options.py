"""The plan that the options of ``schedule-backup`` make, and what it takes from an earlier one."""

import time
from itertools import product
from typing import get_args

import pytest
from msgspec.structs import replace

from node.cli.client.errors import CommandError
from node.cli.command.options import StoreOptions
from node.cli.command.schedule.location import updated_destination
from node.cli.command.schedule.options import USUAL, PlanOptions
from node.cli.command.schedule.reach import reach, reach_h
from node.cli.command.schedule.removals import deletions, dropped_retention, dropped_settings
from node.records.catalog.backup_schedules import Hours, Plan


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


def test_one_count_leaves_the_default_of_the_others():
    options = PlanOptions(every=1, keep_monthly=36)
    keeps_all = Plan("/backup", "node-1", every_h=1, keep={})
    assert options.plan("/backup", "node-1").keep == USUAL | {"monthly": 36}
    assert options.updated(keeps_all, {"keep_monthly"}).keep == USUAL | {"monthly": 36}
    assert PlanOptions(every=2).updated(keeps_all, {"every"}).keep == {}
    assert PlanOptions(every=1, keep=3).plan("/backup", "node-1").keep == {"last": 3}


def test_a_count_of_zero_turns_one_option_off_but_not_the_last():
    old = Plan("/backup", "node-1", keep={"hourly": 24, "daily": 30})
    new = PlanOptions(keep_hourly=0).updated(old, {"keep_hourly"})
    assert new.keep == {"daily": 30}
    with pytest.raises(CommandError, match="must stay above 0"):
        PlanOptions(keep_daily=0).updated(new, {"keep_daily"})


def test_every_deleted_backup_is_named():
    assert list(deletions([1, 2, 3, 7, 9, 10])) == [
        "delete 6 backups right away: numbers 1-3, 7, 9-10"
    ]


@pytest.mark.parametrize(
    "keep", [{"last": 30}, {"last": 2}, {"hourly": 48}, {"last": 50, "daily": 7}, USUAL, {}]
)
def test_no_change_of_the_interval_shortens_the_reach(keep):
    for before_h, after_h in product(get_args(Hours), repeat=2):
        old = Plan("/backup", "node-1", every_h=before_h, keep=keep)
        new = PlanOptions(every=after_h).updated(old, {"every"})
        assert reach_h(new.keep, after_h) >= reach_h(keep, before_h), (before_h, after_h)
        assert bool(new.keep) == bool(keep)


@pytest.mark.parametrize(
    ("counts", "keep", "said"),
    [
        ({}, {"last": 30, "daily": 30}, "30 days"),
        ({"keep_monthly": 3}, {"last": 30, "daily": 30, "monthly": 3}, "3 months"),
        ({"keep": 30}, {"last": 30}, "30 hours"),
        ({"keep_daily": 7}, {"last": 30, "daily": 7}, "7 days"),
    ],
)
def test_only_the_operator_shortens_the_reach_and_is_told_so(counts, keep, said):
    old = Plan("/backup", "node-1", keep={"last": 30})
    new = PlanOptions(every=1, **counts).updated(old, {"every", *counts})
    assert new.keep == keep
    assert reach(new.keep, 1) == said

    warning = f"shorten the reach of the backups from 30 days to {said}"
    is_shorter = said in ("30 hours", "7 days")
    assert (warning in dropped_settings(old, new)) == is_shorter


STORED = {"endpoint": "https://s3.example.org", "region": "eu-1", "virtual_host": True, "ca": "PEM"}


@pytest.fixture
def other_environment(monkeypatch):
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "https://other.example.org")
    monkeypatch.setenv("AWS_REGION", "other-1")


@pytest.mark.parametrize("stored", [STORED, {"endpoint": None, "region": "eu-1"}])
def test_an_update_keeps_the_location_of_the_bucket(other_environment, stored):
    found = updated_destination("s3://company/git", StoreOptions(no_encryption=True), stored)
    assert {name: getattr(found, name) for name in stored} == stored


def test_an_update_moves_the_bucket_if_an_option_says_so(other_environment):
    given = StoreOptions(no_encryption=True, s3_endpoint="https://new.example.org")
    found = updated_destination("s3://company/git", given, STORED)
    assert found.endpoint == "https://new.example.org"
    assert found.region == "eu-1"
