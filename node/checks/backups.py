"""Reports the scheduled backups and their verification, by the nodes' own verdict."""

import shlex
from collections.abc import Iterator, Mapping

from node.answers.backups import ScheduledBackup
from node.answers.nodes import Health
from node.checks.check import Check, CheckedNode, Reports
from node.common.platform.installation import BACKUP

OLD_AGE_S_MAX = 26 * 3600
"""The age at which the nightly backup of a 0.6.0 node is overdue."""

_STATES = {"ok": "ok", "failed": "problem", "overdue": "problem"}


def scheduled_backups(statuses: Reports) -> list[Check]:
    """A cluster may be backed up from elsewhere, so the lack of a schedule is only a note."""
    reports = {node: state["health"] or {} for node, state in statuses.items()}
    # A node that reaches a majority knows the latest runs.
    schedules = {
        each["node_id"]: each
        for report in sorted(reports.values(), key=lambda each: each.get("write_ready", False))
        for each in report.get("backups", ())
    }
    found = [check for each in schedules.values() for check in _of_schedule(each, reports)]
    for node, report in reports.items():
        age_s = report.get("backup_age_s")
        if "backups" not in report and age_s is not None:
            found.append(_of_old_node(node, age_s))

    is_local = any(node.installation.kind == "local" for node in reports)
    if found or is_local or not any("backup_age_s" in each for each in reports.values()):
        return found
    detail = "no backup is scheduled"
    if not all("backup_age_s" in each for each in reports.values()):
        detail = "the nodes that answer know of no backup schedule"
    fix = (
        "gitquorum schedule-backup s3://BUCKET/PREFIX, or FOLDER (see: gitquorum manual run/backup)"
    )
    return [Check("backup", "note", detail, fix)]


def _of_schedule(
    schedule: ScheduledBackup, reports: Mapping[CheckedNode, Health]
) -> Iterator[Check]:
    backup = schedule["backup"]
    verification = schedule["verification"]
    owner = schedule["node_id"]
    name = schedule["destination"] + (f" on {owner}" if owner else "")
    destination = shlex.quote(schedule["destination"])
    node = next((each for each in reports if each.id == owner), None)

    if owner and node is None:
        detail = f"{name} gets no more backups, because that node has left the cluster"
        fix = "schedule backups to another place, and remove this schedule"
        off = f"gitquorum schedule-backup {destination} --off"
        yield Check("backup", "problem", detail, fix, (off,))
        return

    check = Check("backup", _STATES.get(backup["state"], "note"), f"{name}: {backup['detail']}")
    if node and not reports[node]:
        detail = f"{check.detail}; no backup is made while {owner} is down"
        fix = f"start {owner}, or schedule backups to a bucket, which any node can write to"
        yield Check("backup", "problem", detail, fix)
    elif check.state != "problem":
        yield check
    elif node and schedule["timer"]:
        yield _with_timer_advice(check.detail, node)
    else:
        yield _with_advice(check.detail, destination)

    if verification["state"] in ("failed", "overdue"):
        yield _with_advice(f"{name}: {verification['detail']}", destination)
    elif backup["completed_at"]:
        state = _STATES.get(verification["state"], "note")
        fix = "from level 6 on, run schedule-backup again" if schedule["timer"] else ""
        yield Check("backup", state, f"{name}: {verification['detail']}", fix)


def _with_advice(detail: str, destination: str) -> Check:
    fix = "remove the cause; the run is repeated after a pause, or at once with this command"
    return Check(
        "backup", "problem", detail, fix, (f"gitquorum schedule-backup {destination} --now",)
    )


def _of_old_node(node: CheckedNode, age_s: int) -> Check:
    """0.6.0 reports the age of its schedule if it has no backup, so a low age proves nothing."""
    if age_s <= OLD_AGE_S_MAX:
        detail = f"{node.id} has a nightly backup that is not overdue, but may not have run yet"
        return Check("backup", "note", detail)
    return _with_timer_advice(
        f"{node.id} has made no good backup for {age_s // 3600:,} hours", node
    )


def _with_timer_advice(detail: str, node: CheckedNode) -> Check:
    fix = (
        "remove the cause that this shows, and run the backup: "
        f"{node.installation.advice(f'journalctl -u {BACKUP}')}"
    )
    again = (f"systemctl reset-failed {BACKUP}", f"systemctl start {BACKUP}")
    return Check("backup", "problem", detail, fix).at(node, *again)
