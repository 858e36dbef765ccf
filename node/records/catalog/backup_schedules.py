"""The backup schedules of a cluster, the results of their runs, and the rules for what is due.

Each schedule is one cluster record. A cluster has at most one for a bucket, which any node may run,
and one for a folder on each node. A node claims a run by compare-and-set. The claim only avoids
wasted work, because two runs at once do no harm. A verification may take hours, so its claim also
covers the backups that become due meanwhile.

Times only decide when a run begins and what is reported. A time in the future comes from a wrong
clock, and counts as long ago, so it can neither postpone a run nor make a backup look recent.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import lru_cache
from hashlib import sha256
from math import inf
from typing import Annotated, Literal
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec
from msgspec.structs import replace

from node.records.catalog.repositories import Lists

PREFIX = "backups/"
BUCKET_KEY = f"{PREFIX}bucket"

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
SKEW_MS = 5 * MINUTE_MS
"""How far a time may be in the future before it counts as wrong."""
GRACE_MS: Mapping[Task, int] = {"backup": 2 * HOUR_MS, "verification": 2 * DAY_MS}
"""How much later than its interval a run may end before it is overdue."""
FIRST_PAUSE_MS: Mapping[Task, int] = {"backup": 15_000, "verification": 5 * MINUTE_MS}
PAUSE_MS_MAX: Mapping[Task, int] = {"backup": HOUR_MS, "verification": DAY_MS}
INCOMPLETE_TRIES = 3
"""A run that adds an incomplete backup is repeated only this often before its next regular time.
Each such backup counts among those that are kept, and would displace an older one."""
FALLBACKS_MAX = 3

Task = Literal["backup", "verification"]
Hours = Literal[1, 2, 3, 4, 6, 8, 12, 24]


class _Record(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    pass


class Plan(_Record, frozen=True):
    """What an operator has chosen."""

    destination: Annotated[str, msgspec.Meta(min_length=1, max_length=1024)]
    node: str = ""
    """The node whose machine has the folder. It is empty for a bucket."""
    every_h: Hours = 24
    at_minute: Annotated[int, msgspec.Meta(ge=0, lt=24 * 60)] = 0
    """The time of one of the day's runs, in minutes after midnight in ``zone``."""
    zone: Annotated[str, msgspec.Meta(max_length=64)] = ""
    """A time zone such as ``Europe/Berlin``. It is empty for UTC."""
    verify_days: Annotated[int, msgspec.Meta(ge=0, le=366)] = 0
    """The interval between verifications, or 0 for none."""
    keep: Mapping[str, Annotated[int, msgspec.Meta(ge=0)]] = {}
    """How many backups of each kind are kept. If it is empty, none is removed."""

    @property
    def key(self) -> str:
        return folder_key(self.node) if self.node else BUCKET_KEY

    def utc_minute(self, now_ms: int) -> int:
        """Returns ``at_minute`` in UTC, which changes with summer time.
        A node that does not know the zone assumes UTC, so that the backups go on."""
        return (self.at_minute - (offset_minutes(self.zone, now_ms) or 0)) % (24 * 60)


class ScheduledRun(_Record, frozen=True):
    """A claim on a task, and later its result."""

    task: Task
    node: str
    revision: int
    """The revision of the schedule with which the run began."""
    started_ms: int
    ended_ms: int = 0
    number: int = 0
    """The backup that the run has added, even an incomplete one."""
    error: str = ""
    interrupted: bool = False
    """Whether the node has stopped, so that the run has no result of its own."""
    warning: str = ""
    """What deserves attention although the run has succeeded."""


class Results(_Record, frozen=True):
    """The latest results of one task. Earlier ones are in the record's history."""

    completed: ScheduledRun | None = None
    failed: ScheduledRun | None = None
    """The latest failure since ``completed``."""
    failures: int = 0
    """How many runs have failed since ``completed``."""


class Schedule(_Record, frozen=True):
    plan: Plan
    since_ms: int
    """When this destination was first scheduled."""
    revision: int = 1
    """It grows with each change and each request for a run, and makes a backup due at once."""
    secrets: str = ""
    """What opens the destination, encrypted like a webhook's secret."""
    fallbacks: tuple[str, ...] = ()
    """After a restore, the secrets to try if those are refused. The first backup decides."""
    timer: bool = False
    """Whether a systemd timer of an earlier release makes the backups. No node runs such a
    schedule, and its results are no longer updated."""
    restored: bool = False
    """Whether the schedule comes from a backup of another cluster, and so waits for a takeover."""
    by: str = ""
    """The account that has set the schedule. It is empty for an operator, or if it is unknown."""
    made_with: str = ""
    """The credential with which it did so (``access/credentials/makers.py``), from level 10 on."""
    running: ScheduledRun | None = None
    backup: Results = Results()
    verification: Results = Results()

    @property
    def origin(self) -> str:
        """Names the schedule's parents, as the field ``by`` of a token does."""
        return self.made_with or self.by

    @property
    def all_secrets(self) -> tuple[str, ...]:
        return self.secrets, *self.fallbacks

    def results(self, task: Task) -> Results:
        return self.backup if task == "backup" else self.verification

    def with_results(self, task: Task, results: Results) -> Schedule:
        if task == "backup":
            return replace(self, backup=results)
        return replace(self, verification=results)

    def interval_ms(self, task: Task) -> int:
        return self.plan.every_h * HOUR_MS if task == "backup" else self.plan.verify_days * DAY_MS


def folder_key(node: str) -> str:
    return f"{PREFIX}folder/{node.replace('.', '%2E')}"


def offset_minutes(zone: str, at_ms: int) -> int | None:
    """Returns how far the zone is ahead of UTC at that time, or ``None`` if it is unknown."""
    try:
        local = datetime.fromtimestamp(at_ms / 1000, ZoneInfo(zone))
    except ZoneInfoNotFoundError, ValueError, OSError:
        return None
    return (local.utcoffset() or timedelta()) // timedelta(minutes=1)


def schedules_in(lists: Lists) -> dict[str, Schedule]:
    """Returns the schedules by key, the bucket's first."""
    keys = sorted(key for key in lists.cluster if key.startswith(PREFIX))
    return {key: decode(lists.cluster[key]) for key in keys}


@lru_cache(maxsize=64)
def decode(blob: bytes) -> Schedule:
    return msgspec.json.decode(blob, type=Schedule)


def encode(schedule: Schedule) -> bytes:
    return msgspec.json.encode(schedule)


# ------------------------------------------------------------ what is due


def due(schedule: Schedule, now_ms: int) -> Task | None:
    """Returns the task that a node should claim now. A backup goes before a verification."""
    if schedule.timer or schedule.running:
        return None
    if is_backup_due(schedule, now_ms):
        return "backup"
    if _needs_verification(schedule, now_ms) and _may_repeat(schedule, "verification", now_ms):
        return "verification"
    return None


def is_backup_due(schedule: Schedule, now_ms: int) -> bool:
    """Ignores the claim."""
    return _needs_backup(schedule, now_ms) and _may_repeat(schedule, "backup", now_ms)


def _needs_backup(schedule: Schedule, now_ms: int) -> bool:
    completed = schedule.backup.completed
    if completed is None or schedule.backup.failed or completed.revision < schedule.revision:
        return True
    return _began_before_its_time(schedule, completed, now_ms)


def _needs_verification(schedule: Schedule, now_ms: int) -> bool:
    if not (schedule.plan.verify_days and schedule.backup.completed):
        return False
    passed = schedule.verification.completed
    if passed is None or schedule.verification.failed:
        return True
    return age_ms(passed.started_ms, now_ms) >= schedule.interval_ms("verification")


def _may_repeat(schedule: Schedule, task: Task, now_ms: int) -> bool:
    results = schedule.results(task)
    failed = results.failed
    if failed is None or failed.revision < schedule.revision:
        return True
    if task == "backup" and _began_before_its_time(schedule, failed, now_ms):
        return True
    if failed.number and results.failures >= INCOMPLETE_TRIES:
        return False
    growth: int = 4 ** min(results.failures - 1, 8)
    pause_ms = min(FIRST_PAUSE_MS[task] * growth, PAUSE_MS_MAX[task])
    return age_ms(failed.ended_ms, now_ms) >= pause_ms


def _began_before_its_time(schedule: Schedule, run: ScheduledRun, now_ms: int) -> bool:
    """Whether a regular time for a backup has come since the run began."""
    at_ms = schedule.plan.utc_minute(now_ms) * MINUTE_MS
    since_ms = (now_ms - at_ms) % schedule.interval_ms("backup")
    return age_ms(run.started_ms, now_ms) > since_ms


def is_overdue(schedule: Schedule, task: Task, now_ms: int) -> bool:
    completed = schedule.results(task).completed
    last_ms = completed.ended_ms if completed else schedule.since_ms
    return age_ms(last_ms, now_ms) > schedule.interval_ms(task) + GRACE_MS[task]


def age_ms(at_ms: int, now_ms: int) -> float:
    return inf if at_ms > now_ms + SKEW_MS else max(0, now_ms - at_ms)


# ------------------------------------------------------------ changes


def basis_of_plan(plan: Plan | None) -> str:
    """Returns a digest by which a client makes its change depend on the plan that it has read."""
    return sha256(msgspec.json.encode(plan, order="deterministic")).hexdigest()[:32]


def planned(
    earlier: Schedule | None, plan: Plan, secrets: str, now_ms: int, *, is_empty: bool
) -> Schedule:
    """Returns the schedule for a new plan, which ends a run of the earlier one.
    The results of another destination say nothing about this one. If it holds no backup, it is
    another one even under the same name, as on a new disk or another S3 server."""
    if earlier is None:
        return Schedule(plan, now_ms, secrets=secrets)
    fresh = Schedule(plan, now_ms, earlier.revision + 1, secrets)
    if is_empty or earlier.plan.destination != plan.destination:
        return fresh
    return replace(
        fresh, since_ms=earlier.since_ms, backup=earlier.backup, verification=earlier.verification
    )


def ended(schedule: Schedule, claim: ScheduledRun, result: ScheduledRun) -> Schedule:
    """Records the result of a run, unless its claim was withdrawn.
    The claim of a verification outlasts the backups that it covers."""
    if schedule.running != claim:
        return schedule
    results = schedule.results(result.task)
    if result == results.failed:  # a repeated request must not count twice
        return schedule
    if result.task == "verification" and not result.error:
        # A command that has requested a run meanwhile waits for this result too.
        result = replace(result, revision=schedule.revision)
    if not result.error:
        results = Results(completed=result)
    # An interruption must not hide the cause of an earlier failure.
    elif not (result.interrupted and results.failed and not results.failed.interrupted):
        results = Results(results.completed, result, results.failures + 1)
    running = None if result.task == claim.task else claim
    return replace(schedule, running=running).with_results(result.task, results)
