"""Judges a schedule's results. ``doctor``, the metrics and the cluster's page all show this one
verdict, in which only a completed run counts as a backup."""

from collections.abc import Sequence
from datetime import UTC, datetime
from math import isinf
from typing import Literal

from node.common.answers.backups import BackupTask, ScheduledBackup
from node.common.text.wording import duration
from node.records.catalog.backup_schedules import Schedule, ScheduledRun, Task, age_ms, is_overdue
from node.records.catalog.restoration import held_back

State = Literal["ok", "warning", "pending", "failed", "overdue", "held", "off"]


def report(schedule: Schedule, now_ms: int, *, held: bool) -> ScheduledBackup:
    plan = schedule.plan
    hour, minute = divmod(plan.utc_minute(now_ms), 60)
    return ScheduledBackup(
        destination=plan.destination,
        node_id=plan.node,
        timer=schedule.timer,
        every_hours=plan.every_h,
        at="" if schedule.timer else f"{hour:02}:{minute:02}",
        verify_every_days=plan.verify_days,
        keep=dict(plan.keep),
        revision=schedule.revision,
        running=schedule.running.node if schedule.running else "",
        backup=_of_task(schedule, "backup", now_ms, held=held),
        verification=_of_task(schedule, "verification", now_ms, held=held),
    )


def oldest_age_s(reports: Sequence[ScheduledBackup]) -> int | None:
    """Returns the age of the last completed backup, for the schedule where it is greatest.
    Returns ``None`` without a schedule, and if one has no backup of a known age."""
    ages_s = [each["backup"]["age_s"] for each in reports]
    known_s = [each for each in ages_s if each is not None]
    return max(known_s) if known_s and len(known_s) == len(ages_s) else None


def _of_task(schedule: Schedule, task: Task, now_ms: int, *, held: bool) -> BackupTask:
    results = schedule.results(task)
    completed = results.completed
    failed = results.failed
    last = failed if failed and not failed.interrupted else completed
    age = age_ms(completed.ended_ms, now_ms) if completed else float("inf")
    state = "held" if held else _state(schedule, task, now_ms)
    return BackupTask(
        state=state,
        detail=_detail(schedule, task, state, age),
        completed_at=_time(completed.ended_ms) if completed else None,
        age_s=None if isinf(age) else int(age // 1000),
        revision=last.revision if last else 0,
    )


def _state(schedule: Schedule, task: Task, now_ms: int) -> State:
    results = schedule.results(task)
    if task == "verification" and not schedule.plan.verify_days:
        return "off"
    # Without a backup there is nothing to verify, and the backup's own state says so.
    if task == "verification" and not schedule.backup.completed:
        return "pending"
    if is_overdue(schedule, task, now_ms):
        return "overdue"
    if results.failed and not results.failed.interrupted:
        return "failed"
    if results.completed is None:
        return "pending"
    return "warning" if results.completed.warning or results.failed else "ok"


def _detail(schedule: Schedule, task: Task, state: State, age: float) -> str:
    if state == "held":
        return held_back("the restored schedule does not run")
    if state == "off":
        return "no verification is scheduled"
    if schedule.timer:
        return "a systemd timer makes these backups, and the cluster does not learn its results"
    results = schedule.results(task)
    completed = results.completed
    parts = [_completion(completed, age) if completed else f"no {task} has been completed"]
    if state == "overdue":
        parts[0] += f", so the {task} is overdue"
    if completed and completed.warning:
        parts.append(completed.warning)
    if failed := results.failed:
        parts.append(f"the last attempt has failed on {failed.node}: {failed.error}")
    if schedule.running and schedule.running.task == task:
        parts.append(f"one is running on {schedule.running.node}")
    return "; ".join(parts)


def _completion(run: ScheduledRun, age: float) -> str:
    when = "at an unknown time, because a clock was wrong" if isinf(age) else _ago(age / 1000)
    if run.task == "verification":
        return f"the last verification passed {when}"
    name = f"backup {run.number}" if run.number else "the last backup"
    return f"{name} was completed {when}, by {run.node}"


def _ago(seconds: float) -> str:
    return f"{duration(seconds)} ago" if seconds >= 120 else "just now"


def _time(ms: int) -> str:
    return datetime.fromtimestamp(ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
