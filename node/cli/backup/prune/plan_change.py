"""Finds the backups that a change of a schedule would delete. The command asks for consent to that,
and the node refuses a change that deletes more."""

from datetime import datetime

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import Damaged
from node.cli.backup.folder.opening import reading
from node.cli.backup.prune.retention import Keep
from node.cli.client.errors import CommandError, Exit
from node.records.catalog.backup_schedules import Plan


def deleted_by(
    destination: Destination, present: Plan | None, plan: Plan, now: datetime
) -> list[int]:
    """Returns the backups that the first run of ``plan`` deletes, and that ``present`` would keep.
    Raises ``CommandError``."""
    before = present.keep if present and present.destination == plan.destination else {}
    keeps_as_many = before and all(plan.keep.get(kind, 0) >= before[kind] for kind in before)
    if keeps_as_many or not plan.keep:
        return []
    try:
        with reading(destination, locked=False) as folder:
            due = set(Keep.of_schedule(before).displaced(folder, now) if before else ())
            displaced = Keep.of_schedule(plan.keep).displaced(folder, now)
    except Damaged as error:
        raise CommandError(
            f"cannot tell which backups this schedule would delete: {error}; add --keep-all, "
            f"or see: gitquorum backup verify {destination.quoted}"
        ) from error
    except CommandError as error:
        if error.code is Exit.NOT_FOUND:
            return []
        raise
    return [number for number in displaced if number not in due]
