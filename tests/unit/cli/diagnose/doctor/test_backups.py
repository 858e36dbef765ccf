"""``doctor`` calls only a completed backup good, whichever nodes answer."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.cli.deploy.local.home import ClusterNode
from node.records.catalog.backup_schedules import (
    DAY_MS,
    HOUR_MS,
    Plan,
    Results,
    Schedule,
    ScheduledRun,
)
from node.service.backups.report import report
from node.service.checks.backups import scheduled_backups

NOW_MS = 20_000 * DAY_MS
NODES = [
    ClusterNode(f"node-{number}", 0, Path("/nowhere"), f"https://git{number}.example.org")
    for number in (1, 2)
]
GOOD = ScheduledRun("backup", "node-1", 1, NOW_MS - HOUR_MS, NOW_MS - HOUR_MS, 7)
FAILED = replace(GOOD, error="it is refused")
BUCKET = Schedule(
    Plan("s3://company/git", verify_days=7),
    NOW_MS - 2 * HOUR_MS,
    backup=Results(GOOD),
    verification=Results(replace(GOOD, task="verification")),
)
FOLDER = replace(BUCKET, plan=Plan("/backup/git", "node-1", verify_days=7))


def health(*schedules, write_ready=True, now_ms=NOW_MS):
    backups = [report(each, now_ms, held=each.restored) for each in schedules]
    return {"write_ready": write_ready, "backup_age_s": None, "backups": backups}


def findings(*reports):
    return scheduled_backups(
        {node: {"health": each} for node, each in zip(NODES, reports, strict=True)}
    )


@pytest.mark.parametrize(
    ("changes", "states"),
    [
        ({}, ["ok", "ok"]),
        ({"backup": Results()}, ["note"]),
        ({"backup": Results(), "since_ms": NOW_MS - 27 * HOUR_MS}, ["problem"]),
        ({"backup": Results(GOOD, FAILED, 1)}, ["problem", "ok"]),
        ({"backup": Results(replace(GOOD, warning="it is on the same disk"))}, ["note", "ok"]),
        ({"verification": Results()}, ["ok", "note"]),
        ({"verification": Results(None, FAILED, 1)}, ["ok", "problem"]),
        ({"backup": Results(), "since_ms": 0, "restored": True}, ["note"]),
    ],
)
def test_a_bucket_is_reported_while_the_node_that_wrote_to_it_is_down(changes, states):
    found = findings(None, health(replace(BUCKET, **changes)))
    assert [each.state for each in found] == states


def test_a_folder_on_a_dead_machine_is_a_problem_at_once():
    found, _ = findings(None, health(FOLDER))
    assert found.state == "problem"
    assert found.detail.endswith("no backup is made while node-1 is down")


def test_the_folder_of_a_removed_node_can_be_unscheduled():
    removed = replace(FOLDER, plan=Plan("/backup/git", "node-9"))
    (found,) = findings(health(removed), health(removed))
    assert found.commands == ("gitquorum schedule-backup /backup/git --off",)


def test_a_node_without_a_majority_is_not_believed():
    stale = health(replace(BUCKET, backup=Results(), since_ms=0), write_ready=False)
    assert findings(health(BUCKET), stale)[0].state == "ok"


def test_a_stored_timer_is_a_problem_even_if_its_last_known_backup_is_recent():
    timer = replace(FOLDER, timer=True)
    (found,) = findings(health(timer), health(timer))
    assert found.state == "problem"
    assert [(each.node, each.command) for each in found.elsewhere] == [
        ("node-1", "gitquorum schedule-backup /backup/git")
    ]


@pytest.mark.parametrize("stored", [(), (replace(FOLDER, timer=True),), (BUCKET,)])
def test_the_timer_of_this_machine_is_reported_once(stored):
    statuses = {node: {"health": health(*stored)} for node in NODES}
    found = scheduled_backups(statuses, {"node-1": "/backup/git"})
    (problem,) = [each for each in found if each.state != "ok"]
    assert "systemd timer on node-1" in problem.detail


def test_the_lack_of_a_schedule_is_noted_even_if_a_node_is_down():
    (found,) = findings(None, health())
    assert found.detail == "the nodes that answer know of no backup schedule"
