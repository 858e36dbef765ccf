"""The state of scheduled backups."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from node.common.answers.common import EXAMPLES, TIME, Time, example


@example(
    {
        "state": "ok",
        "detail": "backup 41 was completed 8 hours ago by node-2",
        "completed_at": TIME,
        "age_s": 31_400,
        "revision": 1,
    }
)
class BackupTask(TypedDict):
    """The state of a schedule's backups, or of its verifications."""

    state: Annotated[
        Literal["ok", "warning", "pending", "failed", "overdue", "held", "off"],
        "pending: no run has been completed yet. held: a restored cluster has not taken over.",
    ]
    detail: str
    completed_at: Annotated[Time | None, "When the last successful run ended. Null if none has."]
    age_s: Annotated[int | None, "Seconds since then. Null if that is unknown."]
    revision: Annotated[int, "The revision with which the last run that has a result began, or 0."]


@example(
    {
        "destination": "s3://company/git",
        "node_id": "",
        "timer": False,
        "every_hours": 24,
        "at": "02:30",
        "verify_every_days": 7,
        "keep": {"last": 30},
        "revision": 1,
        "running": "",
        "backup": EXAMPLES["BackupTask"],
        "verification": {**EXAMPLES["BackupTask"], "detail": "it was verified 8 hours ago"},
    }
)
class ScheduledBackup(TypedDict):
    """A backup schedule, and the results of its runs."""

    destination: str
    node_id: Annotated[str, "The node whose machine has the folder. Empty for a bucket."]
    timer: Annotated[
        bool, "Whether a systemd timer makes the backups. Its results are not reported."
    ]
    every_hours: int
    at: Annotated[str, "The time of one of the day's runs, in UTC. Empty for a timer."]
    verify_every_days: Annotated[int, "0 if no verification is scheduled."]
    keep: Annotated[dict[str, int], "How many backups are kept. If it is empty, none is removed."]
    revision: Annotated[int, "Grows with each change of the schedule, and each request for a run."]
    running: Annotated[str, "The node that is making or verifying a backup, if any."]
    backup: BackupTask
    verification: BackupTask


class BucketLocation(TypedDict, total=False):
    """The part of a schedule's encrypted settings that grants no access."""

    endpoint: Annotated[str | None, "Absent for Amazon's."]
    region: str
    virtual_host: bool
    role: bool
    ca: str


class ScheduledBackups(TypedDict):
    schedules: list[ScheduledBackup]
    plans: Annotated[list[dict[str, Any]], "As they are stored."]
    bucket: NotRequired[Annotated[BucketLocation, "If this node can decrypt it."]]
