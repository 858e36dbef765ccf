"""Tests ``backup prune`` on folders that no cluster has written."""

import errno
import os
import shutil
from dataclasses import replace
from datetime import UTC, datetime

import msgspec
import pytest

from node.cli.backup import Destination, deleted_by
from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    OnlyCopy,
    Saved,
    backup_file,
    file_of,
)
from node.cli.backup.folder.opening import reading, writing
from node.cli.backup.prune.prune import prune_backups
from node.cli.backup.prune.retention import Keep
from node.cli.client.errors import CommandError, Exit
from node.cli.command.backup.prune import Periods, prune
from node.cli.command.backup.verify import verify
from node.records.catalog.backup_schedules import Plan
from tests.support.fakes.command_cluster import Recorder
from tests.support.interruptions import killed_at_each_step
from tests.support.values.backup import NAME, SIGNERS, snapshot


@pytest.fixture(autouse=True)
def without_syncs(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)


def fill(path, *changes):
    """Adds a backup for each mapping of fields.
    Their times run backwards, as after a wrong clock."""
    with writing(path) as folder:
        for number, fields in enumerate(changes, len(folder.numbers())):
            made = snapshot(at_ms=number)
            saved = Saved(
                made.register.position,
                folder.stored.put([msgspec.json.encode(made.page(0))], "snapshot"),
            )
            folder.add(
                replace(
                    Backup(f"{2099 - number}-01-01T00:00:00Z", SIGNERS, {NAME: saved}, {}, ()),
                    **fields,
                ),
            )


def only_copy(number):
    return {"only_copies": (OnlyCopy(number, NAME, NAME, snapshot().register.position, "behind"),)}


def sizes(path):
    return {file: file.stat().st_size for file in path.rglob("*") if file.is_file()}


def test_a_dry_run_changes_nothing_and_predicts_what_is_freed(tmp_path):
    fill(tmp_path, {}, {}, {"repositories": {}})
    with writing(tmp_path) as folder:
        folder.stored.put([b"left by a backup that ran out of space"], "pack")
    before = sizes(tmp_path)
    planned = prune(tmp_path, 1, Recorder(), dry_run=True)
    assert sizes(tmp_path) == before
    assert prune(tmp_path, 1, Recorder()) == planned | {"dry_run": False}
    assert planned["removed"] == [1, 2]
    assert planned["kept"] == [3]
    assert planned["files_removed"] == 4
    assert planned["last_copies"] == [NAME]
    assert planned["bytes_freed"] == sum(before.values()) - sum(sizes(tmp_path).values())


@pytest.mark.parametrize("at", ["2030-02-02T10:30:00Z", "2030-03-01T00:00:00Z"])
@pytest.mark.parametrize("keep", [Keep(1), Keep(3), Keep(monthly=36), Keep(hourly=1, daily=3)])
def test_the_backups_that_the_next_one_displaces_are_predicted(tmp_path, keep, at):
    days = ("01-11", "01-12", "01-13", "02-01", "02-02")
    fill(tmp_path, *({"at": f"2030-{day}T10:00:00Z"} for day in days))
    fill(tmp_path, {"at": "2030-02-02T10:10:00Z", **only_copy(1)})
    with reading(tmp_path) as folder:
        predicted = keep.displaced(folder, datetime.fromisoformat(at))
    fill(tmp_path, {"at": at, **only_copy(1)})
    pruned, _ = prune_backups(tmp_path, keep)
    assert predicted
    assert pruned.removed == predicted


@pytest.mark.parametrize("counts", [{"last": 1}, {"hourly": 1}])
def test_a_schedule_neither_removes_nor_counts_the_backups_that_were_made_by_hand(tmp_path, counts):
    origins = (True, False, None, True, False)
    fill(tmp_path, *({"at": "2030-02-02T10:10:00Z", "scheduled": each} for each in origins))
    pruned, _ = prune_backups(tmp_path, Keep.of_schedule(counts))
    assert pruned.kept == [2, 3, 4, 5]


@pytest.mark.parametrize(
    ("before", "after", "deleted"),
    [
        ({"last": 3}, {"last": 3, "monthly": 36}, []),
        ({"last": 3}, {}, []),
        ({"last": 3}, {"last": 2}, [2]),
        ({}, {"last": 2}, [1, 2]),
        (None, {"last": 2}, [1, 2]),
    ],
)
def test_only_what_the_present_schedule_keeps_counts_as_deleted_by_a_change(
    tmp_path, before, after, deleted
):
    fill(tmp_path, *[{"scheduled": True}] * 3)
    present = None if before is None else Plan(str(tmp_path), keep=before)
    plan = Plan(str(tmp_path), keep=after)
    assert deleted_by(Destination.of(tmp_path), present, plan, datetime.now(UTC)) == deleted


def test_a_backup_with_an_only_copy_does_not_keep_the_days_pruning_due(tmp_path):
    days = ("01", "02", "02")
    fill(tmp_path, *({"at": f"2030-01-{day}T10:00:00Z", "scheduled": True} for day in days))
    keep = Keep.of_schedule({"last": 1})
    with reading(tmp_path) as folder:
        assert keep.was_applied_today(folder, {1})
        assert not keep.was_applied_today(folder, ())


def test_a_full_disk_names_the_command_that_makes_room_without_writing(tmp_path, monkeypatch):
    def full(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    fill(tmp_path, {}, {}, only_copy(1), only_copy(1))
    monkeypatch.setattr("node.cli.backup.stores.directory._new_file", full)
    with pytest.raises(CommandError, match=f"gitquorum backup prune {tmp_path} --keep 2$"):
        fill(tmp_path, {})
    before = sizes(tmp_path)
    assert prune(tmp_path, 2, Recorder())["removed"] == [2]
    assert sizes(tmp_path).items() < before.items()


def test_pruning_can_be_killed_at_any_step(tmp_path):
    first = tmp_path / "first"
    fill(first, {}, {}, {}, only_copy(1), only_copy(1))

    def run(step):
        return prune(tmp_path / str(step), 1, Recorder(), give_up=[1])

    for step in killed_at_each_step(
        run, prepare=lambda step: shutil.copytree(first, tmp_path / str(step)), steps_min=8
    ):
        verify(tmp_path / str(step), Recorder())
        assert run(step)["kept"] == [5]
        assert len(list(BackupSet(tmp_path / str(step)).files())) == 1


@pytest.mark.parametrize(
    "fields", [{"unsure": (NAME,)}, {"missed": {NAME: "unreadable"}, "repositories": {}}]
)
def test_the_last_complete_copy_is_protected_until_it_is_given_up(tmp_path, fields):
    fill(tmp_path, {}, {}, fields, fields)
    result = prune(tmp_path, 1, Recorder())
    assert result["removed"] == [1, 3]
    assert result["protected"] == [{"number": 2, "repository": NAME, "reason": "incomplete"}]
    assert prune(tmp_path, 1, Recorder(), give_up=[2])["kept"] == [4]


def test_a_damaged_last_backup_must_be_given_up_first(tmp_path):
    fill(tmp_path, {}, {}, {})
    (
        tmp_path / file_of(BackupSet(tmp_path).backup(3).repositories[NAME].snapshot, "snapshot")
    ).unlink()
    with pytest.raises(CommandError, match=r"--keep 1 --give-up 3$"):
        prune(tmp_path, 1, Recorder())
    assert prune(tmp_path, 1, Recorder(), give_up=[3])["kept"] == [2]


def test_a_backup_in_a_newer_format_is_not_removed_as_if_it_were_damaged(tmp_path, monkeypatch):
    with monkeypatch.context() as newer:
        newer.setattr("node.cli.backup.folder.backup_set.FORMAT_MAX", 99)
        fill(tmp_path, {})
    fill(tmp_path, {}, {})
    with pytest.raises(CommandError, match="needs a newer version"):
        prune(tmp_path, 1, Recorder())
    assert (tmp_path / backup_file(1)).exists()


def test_a_list_of_only_copies_outlasts_backups_by_an_older_program(tmp_path):
    fill(tmp_path, {}, only_copy(1), {}, {})
    for _ in range(2):
        assert 1 in prune(tmp_path, 1, Recorder())["kept"]


def test_pruning_refuses_a_busy_folder_and_wrong_arguments(tmp_path):
    def code(path=tmp_path, **options):
        with pytest.raises(CommandError) as refusal:
            prune(path, 1, Recorder(), **options)
        return refusal.value.code

    fill(tmp_path, {}, {})
    for other in (reading, writing):
        with other(tmp_path):
            assert code() is Exit.UNAVAILABLE
    assert code(give_up=[3]) == Exit.NOT_FOUND
    assert code(give_up=[1, 2]) == Exit.USAGE
    assert code(tmp_path / "typo") == Exit.NOT_FOUND
    assert BackupSet(tmp_path).numbers() == [1, 2]
    assert not (tmp_path / "typo").exists()


def test_the_advice_leads_past_several_damaged_backups(tmp_path):
    fill(tmp_path, {}, {}, {}, {})
    for number in (2, 3):
        (tmp_path / backup_file(number)).write_bytes(b"damaged")
    with pytest.raises(CommandError, match=r"--keep 3 --give-up 2$"):
        prune(tmp_path, 3, Recorder())
    with pytest.raises(CommandError, match=r"--keep 3 --give-up 2 --give-up 3$"):
        prune(tmp_path, 3, Recorder(), give_up=[2])
    assert prune(tmp_path, 3, Recorder(), give_up=[2, 3])["kept"] == [1, 4]


def kept_of(path, times, **counts):
    fill(path, *({"at": f"{at}:00:00Z"} if isinstance(at, str) else at for at in times))
    return prune(path, None, Recorder(), periods=Periods(**counts))["kept"]


def test_the_newest_backup_of_each_hour_day_and_month_stays(tmp_path):
    times = [
        *("2026-10-31T23", "2026-11-01T02", "2026-11-30T02", "2026-12-30T02", "2026-12-31T02"),
        *("2027-01-01T02", "2027-01-01T03", "2027-01-01T04", "2027-01-01T04"),
    ]
    assert kept_of(tmp_path, times, keep_hourly=2, keep_daily=3, keep_monthly=3) == [3, 4, 5, 7, 9]


def test_a_wrong_time_takes_up_only_one_place(tmp_path):
    times = ["2027-01-01T02", "2099-01-01T02", "2027-01-02T02", "2027-01-03T02", "1970-01-01T00"]
    assert kept_of(tmp_path, times, keep_daily=3) == [3, 4, 5]


@pytest.mark.parametrize("gap", [{"missed": {NAME: "unreadable"}}, {"unsure": (NAME,)}])
def test_an_incomplete_backup_does_not_stand_for_its_day(tmp_path, gap):
    partial = {"at": "2027-01-01T03:00:00Z", **gap}
    assert kept_of(tmp_path, ["2027-01-01T02", partial, "2027-01-02T02"], keep_daily=2) == [1, 3]


@pytest.mark.parametrize("periods", [Periods(), Periods(keep_daily=0)])
def test_pruning_that_is_told_to_keep_nothing_is_refused(tmp_path, periods):
    fill(tmp_path, {}, {})
    with pytest.raises(CommandError, match="say what to keep"):
        prune(tmp_path, None, Recorder(), periods=periods)
