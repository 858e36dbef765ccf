"""Waits for the backup that a new or changed schedule makes due, and for its verification."""

import time
from collections.abc import Callable

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeSilent
from node.cli.client.schedules import schedules_at
from node.cli.command.output import Output
from node.common.answers.backups import ScheduledBackup
from node.records.catalog.backup_schedules import Task

POLL_S = 0.5
POLL_S_MAX = 10.0
"""The pauses grow with the wait, because the node logs each request."""
UNCLAIMED_S = 120.0
"""How long the command waits while no node is working on the schedule."""

_GOOD = ("ok", "warning", "off")


def await_results(
    url: Callable[[], str], begun: ScheduledBackup, output: Output
) -> ScheduledBackup:
    """``url`` finds a node that answers. Raises ``CommandError`` if a run fails."""
    schedule = _await(url, begun, "backup", output)
    if schedule["backup"]["state"] == "warning":
        output.warning(schedule["backup"]["detail"])
    if schedule["verification"]["state"] in _GOOD:
        return schedule
    return _await(url, begun, "verification", output)


def _await(
    url: Callable[[], str], begun: ScheduledBackup, task: Task, output: Output
) -> ScheduledBackup:
    output.progress(f"waiting for the {task}, which continues if you interrupt this command …")
    began_at = time.monotonic()
    seen_at = began_at
    running = ""
    while time.monotonic() - seen_at < UNCLAIMED_S:
        time.sleep(min(POLL_S + (time.monotonic() - began_at) / 20, POLL_S_MAX))
        try:
            schedules = schedules_at(url())
        except CommandError, NodeSilent:
            continue
        found = next((each for each in schedules if each["node_id"] == begun["node_id"]), None)
        if found is None or found["destination"] != begun["destination"]:
            raise CommandError("another command has removed or replaced the schedule")
        result = found[task]
        if result["revision"] >= begun["revision"]:
            if result["state"] in _GOOD:
                return found
            raise CommandError(f"{result['detail']}. It stays scheduled, and will be repeated")
        if found["running"]:
            seen_at = time.monotonic()
            if found["running"] != running:
                output.progress(f"{found['running']} is working on it …")
            running = found["running"]
    raise CommandError(
        f"the {task} is scheduled, but no node has finished it; see: gitquorum doctor",
        Exit.UNAVAILABLE,
    )
