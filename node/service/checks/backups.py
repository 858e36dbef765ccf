"""Reports the scheduled backups and their verification, by the nodes' own verdict."""

import shlex
from collections.abc import Iterator, Mapping

from node.common.answers.backups import ScheduledBackup
from node.common.answers.nodes import Health
from node.service.checks.check import Check, CheckedNode, Reports

_STATES = {"ok": "ok", "failed": "problem", "overdue": "problem"}


def scheduled_backups(statuses: Reports, timers: Mapping[str, str] = {}) -> list[Check]:
    """A cluster may be backed up from elsewhere, so the lack of a schedule is only a note.
    ``timers`` maps a node to the folder of its systemd timer, which the cluster may not know of."""
    reports = {node: state["health"] or {} for node, state in statuses.items()}
    # A node that reaches a majority knows the latest runs.
    schedules = {
        each["node_id"]: each
        for report in sorted(reports.values(), key=lambda each: each.get("write_ready", False))
        for each in report.get("backups", ())
    }
    found = [check for each in schedules.values() for check in _of_schedule(each, reports)]
    stored = {owner: each["destination"] for owner, each in schedules.items() if each["timer"]}
    folders = {**stored, **timers}
    found += [_of_timer(node, folders[node.id]) for node in reports if node.id in folders]

    is_local = any(node.installation.kind == "local" for node in reports)
    if found or is_local or not any("backups" in each for each in reports.values()):
        return found
    detail = "no backup is scheduled"
    if not all("backups" in each for each in reports.values()):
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
    if schedule["timer"]:
        return

    check = Check("backup", _STATES.get(backup["state"], "note"), f"{name}: {backup['detail']}")
    if node and not reports[node]:
        detail = f"{check.detail}; no backup is made while {owner} is down"
        fix = f"start {owner}, or schedule backups to a bucket, which any node can write to"
        yield Check("backup", "problem", detail, fix)
    elif check.state != "problem":
        yield check
    else:
        yield _with_advice(check.detail, destination)

    if verification["state"] in ("failed", "overdue"):
        yield _with_advice(f"{name}: {verification['detail']}", destination)
    elif backup["completed_at"]:
        state = _STATES.get(verification["state"], "note")
        yield Check("backup", state, f"{name}: {verification['detail']}")


def _of_timer(node: CheckedNode, folder: str) -> Check:
    detail = (
        f"a systemd timer on {node.id} makes backups that the cluster neither watches nor "
        "verifies, so a failure would go unnoticed"
    )
    fix = "replace the timer with a schedule, which takes over its settings"
    if not folder.startswith("/"):
        return Check("backup", "problem", detail, f"{fix}: gitquorum schedule-backup FOLDER")
    command = f"gitquorum schedule-backup {shlex.quote(folder)}"
    return Check("backup", "problem", detail, fix).at(node, command)


def _with_advice(detail: str, destination: str) -> Check:
    fix = "remove the cause; the run is repeated after a pause, or at once with this command"
    return Check(
        "backup", "problem", detail, fix, (f"gitquorum schedule-backup {destination} --now",)
    )
