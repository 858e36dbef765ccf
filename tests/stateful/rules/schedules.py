"""Scheduled backups. The schedule outlasts restarts and rollbacks as other settings do, and no node
reports a backup that was not completed, however much time passes and whichever clock is wrong."""

import time
from pathlib import Path
from unittest.mock import patch

from tests.stateful.cluster import NODES
from tests.stateful.model import Schedule
from tests.stateful.rules import cluster_check, rule
from tests.stateful.scenario import NoEffect, require

HOUR_S = 3600
OVERDUE_S = 26 * HOUR_S
TOLERANCE_S = 60


@rule(1)
def schedule_backups(s):
    """Always uses a new folder, because the cluster may have lost what an earlier one has."""
    s.cluster.start_node()
    schedule = Schedule(str(s.cluster.folder / f"scheduled-{next(s.numbers)}"), s.pick((1, 2)))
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
def schedule_what_the_node_cannot_write(s):
    """The command can write there. The cluster's check shows that the earlier schedule stays."""
    s.cluster.start_node()
    folder = s.cluster.folder / f"scheduled-{next(s.numbers)}"
    failure = OSError("Read-only file system")
    with patch("node.command.schedule.job.probe_destination", side_effect=failure):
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
