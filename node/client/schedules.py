"""Reads and changes a cluster's backup schedules.
Functions raise ``CommandError`` and ``NodeSilent``."""

from urllib.parse import quote

import msgspec

from node.answers.backups import ScheduledBackup, ScheduledBackups
from node.catalog.backup_schedules import Plan
from node.client.errors import CommandError, Exit
from node.client.rest import NodeAnswer, get, request

PATH = "/-/backup-schedules"


def schedules_at(url: str) -> list[ScheduledBackup]:
    """A node of 0.6.0 or older has none."""
    answer = get(url, PATH)
    if answer.status == 404:
        return []
    return answer.require("cannot read the backup schedules", ScheduledBackups)["schedules"]


def set_schedule(
    url: str, plan: Plan, secrets: str, *, restored: bool = False, is_empty: bool = False
) -> ScheduledBackup:
    body = {
        "plan": msgspec.to_builtins(plan),
        "secrets": secrets,
        "restored": restored,
        "is_empty": is_empty,
    }
    return _of_node(request(url, "PUT", PATH, body=body), plan.node, "cannot set the schedule")


def request_run(url: str, node: str) -> ScheduledBackup:
    """Here and below, ``node`` selects that node's folder, or the bucket if it is empty."""
    answer = request(url, "POST", f"{PATH}/runs?node={quote(node)}")
    return _of_node(answer, node, "cannot start the backup")


def remove_schedule(url: str, node: str) -> None:
    request(url, "DELETE", f"{PATH}?node={quote(node)}").require("cannot remove the schedule")


def _of_node(answer: NodeAnswer, node: str, what: str) -> ScheduledBackup:
    for schedule in answer.require(what, ScheduledBackups)["schedules"]:
        if schedule["node_id"] == node:
            return schedule
    raise CommandError(f"{what}: another command has removed the schedule", Exit.NOT_FOUND)
