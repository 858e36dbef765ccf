"""The effect of a departure on the backup schedule, which sends all code to a bucket.

The schedule does not stop with its maker, because backups must not end unnoticed.
"""

from msgspec.structs import replace

from node.records.access.credentials.makers import handed_over, made_with
from node.records.access.offboarding.effects import Effect
from node.records.access.state import AccessState
from node.records.catalog.backup_schedules import BUCKET_KEY, Schedule, encode, schedules_in
from node.records.catalog.repositories import Lists


def scheduled_by(access: AccessState, account: str) -> Schedule | None:
    """Returns the bucket's schedule, if that account has set it."""
    schedule = schedules_in(access.lists).get(BUCKET_KEY)
    return schedule if schedule and access.present_owner(schedule.by) == account else None


def bucket_effects(access: AccessState, account: str) -> list[Effect]:
    schedule = schedules_in(access.lists).get(BUCKET_KEY)
    if schedule is None:
        return []
    bucket = schedule.plan.destination
    if scheduled_by(access, account):
        effect = Effect(
            fate="survives",
            kind="setting",
            record="",
            name="backups",
            text=f"the backup schedule to {bucket}, which {account} set",
            command="gitquorum schedule-backup --off",
            schedule=schedule,
            needs_choice=True,
            exposure=f"the backups keep sending all code to {bucket}, which {account} chose",
        )
        return [effect]
    user = access.user(account)
    if not (user and user.admin):
        return []
    text = (
        f"the backup schedule to {bucket}; if {account} can read that bucket, replace it with "
        "gitquorum schedule-backup"
    )
    return [Effect("survives", "setting", "", "backups", text)]


def settled_schedule(
    seen: Schedule, successor: str, level: int, lists: Lists
) -> dict[str, bytes | None]:
    """Returns the cluster records that hand the schedule over, or remove it if there is no
    successor. A schedule that another account has set meanwhile stays."""
    schedule = schedules_in(lists).get(BUCKET_KEY)
    if schedule is None or schedule.by != seen.by:
        return {}
    if not successor:
        return {BUCKET_KEY: None}
    origin = made_with(handed_over(schedule.origin, schedule.by, successor), level)
    return {BUCKET_KEY: encode(replace(schedule, by=successor, made_with=origin))}
