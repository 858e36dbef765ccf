"""Scheduled backups. The schedule outlasts restarts and rollbacks as other settings do, and no node
reports a backup that was not completed, however much time passes and whichever clock is wrong.
A schedule deletes only its own backups, and a change of it deletes none without consent."""

import shlex
import time
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

from node.cli.backup import BackupSet
from tests.stateful.cluster import NODES
from tests.stateful.model import Schedule
from tests.stateful.rules import cluster_check, rule
from tests.stateful.scenario import NoEffect, require

HOUR_S = 3600
OVERDUE_S = 26 * HOUR_S
TOLERANCE_S = 60


@rule(1)
def schedule_backups(s, keep=None):
    """Always uses a new folder, because the cluster may have lost what an earlier one has."""
    s.cluster.start_node()
    folder = s.cluster.folder / f"scheduled-{next(s.numbers)}"
    schedule = Schedule(str(folder), keep or s.pick((1, 2)))
    with s.cluster.running_scheduled_backups():
        result = s.cluster.operate("schedule-backup", schedule.folder, "--keep", schedule.keep)
    s.model.schedule = schedule
    _note_run(s)
    require(not result.code or s.model.unfinished, f"the first backup failed: {result.err}")


@rule(1)
def miss_a_scheduled_backup(s):
    """The folder's node is down when the backup is due, and makes it up after its start."""
    schedule_backups(s)
    before = _numbers(s)
    s.cluster.correct_clock()
    s.cluster.stop_node(NODES[0])
    s.cluster.skip_time(OVERDUE_S + HOUR_S)
    state = _reported(s, NODES[1])["backup"]["state"]
    require(state == "overdue", f"the missed backup is reported as {state}")
    with s.cluster.running_scheduled_backups():
        s.cluster.start_node()
        for _ in range(15):
            time.sleep(2)
    _note_run(s)
    require(max(_numbers(s)) > max(before), "the missed backup was not made up")
    s.cluster.must("backup", "verify", s.model.schedule.folder)


@rule(1)
def change_the_schedule(s):
    """Runs without a terminal."""
    _schedule_with_runs(s, keep=4, runs=2)
    folder = s.model.schedule.folder
    before = _numbers(s)
    (plan,) = (each for each in _plans(s) if each.get("node"))
    _must_schedule(s, folder, "--verify-every", 3)
    changed = next(each for each in _plans(s) if each.get("node"))
    require(changed == plan | {"verify_days": 3}, f"one option has turned {plan} into {changed}")
    require(before < _numbers(s), "the change of another option has deleted backups")

    before = _numbers(s)
    refused = s.cluster.operate("schedule-backup", folder, "--keep", 2)
    require(refused.code == 2, f"the exit code without consent is {refused.code}")
    require("numbers 2-3\n" in refused.err, f"the backups are not listed: {refused.err}")
    with patch("node.cli.command.schedule.schedule.deleted_by", return_value=[]):
        unasked = s.cluster.operate("schedule-backup", folder, "--keep", 2)
    require("needs consent" in unasked.err, f"the node has not refused it: {unasked.err}")
    require(changed in _plans(s) and _numbers(s) == before, "a refused change has had an effect")

    printed = shlex.split(refused.err.partition("to agree, add --yes: ")[2])
    _must_schedule(s, *printed[printed.index("schedule-backup") + 1 :])
    require(_numbers(s) == {4, 5}, f"the printed command has left {_numbers(s)}")
    s.model.schedule.keep = 2


@rule(1)
def back_up_by_hand_beside_the_schedule(s):
    """Sometimes all manifests are like those of 0.9.0, which do not say who has made them."""
    add = BackupSet.add

    def add_unmarked(folder, backup, *rest, **options):
        return add(folder, replace(backup, scheduled=None, with_keys=True), *rest, **options)

    with patch.object(BackupSet, "add", s.pick((add, add_unmarked))):
        _schedule_with_runs(s, keep=1, runs=0)
        number = s.cluster.must("backup", s.model.schedule.folder, "--json").json["number"]
        for _ in range(2):
            _must_schedule(s, "--now")
    require(_numbers(s) == {number, number + 2}, f"the schedule has left {_numbers(s)}")


def _schedule_with_runs(s, *, keep, runs):
    """An unfinished restore would make the backups fail."""
    if s.model.unfinished:
        raise NoEffect
    s.cluster.correct_clock()
    if s.model.schedule:
        s.cluster.must("schedule-backup", "--off")
    schedule_backups(s, keep)
    for _ in range(runs):
        _must_schedule(s, "--now")


def _must_schedule(s, *arguments):
    with s.cluster.running_scheduled_backups():
        s.cluster.must("schedule-backup", *arguments)
    _note_run(s)


def _plans(s):
    return s.read("/-/backup-schedules")["plans"]


@rule(1)
def schedule_what_the_node_cannot_write(s):
    """The command can write there. The cluster's check shows that the earlier schedule stays."""
    s.cluster.start_node()
    folder = s.cluster.folder / f"scheduled-{next(s.numbers)}"
    failure = OSError("Read-only file system")
    with patch("node.cli.command.schedule.job.probe_destination", side_effect=failure):
        result = s.cluster.operate("schedule-backup", folder)
    require(result.code == 1, f"the exit code is {result.code}: {result.err}")
    require(str(failure) in result.err, f"the cause is not named: {result.err}")


@rule(1)
def remove_the_schedule(s):
    if not s.model.schedule:
        schedule_backups(s)
    if not Path(s.model.schedule.folder).exists():
        raise NoEffect
    before = _numbers(s)
    result = s.cluster.operate("schedule-backup", "--off")
    require(not result.code, f"the schedule was not removed: {result.err}")
    require(_numbers(s) == before, "removing the schedule has changed the backups")
    s.model.schedule = None


@cluster_check
def only_completed_backups_are_reported(s):
    schedule = s.model.schedule
    # ``takeovers.py`` checks the schedule of a bucket.
    answer = [each for each in s.read("/-/backup-schedules")["schedules"] if each["node_id"]]
    shown = [each["destination"] for each in answer]
    require(shown == ([schedule.folder] if schedule else []), f"the schedules are {shown}")
    if not schedule:
        return
    backup = answer[0]["backup"]
    if schedule.completed_by is None:
        require(backup["age_s"] is None, f"no backup exists, but the report is {backup}")
    elif backup["age_s"] is not None and not (s.cluster.skewed and s.cluster.stopped):
        age_s = time.time() - schedule.completed_by
        require(backup["age_s"] > age_s - TOLERANCE_S, f"after {age_s} s, the report is {backup}")
        is_announced = backup["state"] == "overdue" or age_s < OVERDUE_S + TOLERANCE_S
        require(is_announced, f"after {age_s} s, the state is {backup['state']}")


def _note_run(s):
    time.sleep(1)  # the node stores the result
    if _numbers(s):
        s.model.schedule.completed_by = time.time()


def _numbers(s):
    return {int(file.stem) for file in Path(s.model.schedule.folder).glob("backups/*.json")}


def _reported(s, node):
    (schedule,) = s.cluster.call(node, "GET", "/-/backup-schedules").json["schedules"]
    return schedule
