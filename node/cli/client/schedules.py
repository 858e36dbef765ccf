"""Reads and changes a cluster's backup schedules.
Functions raise ``CommandError`` and ``NodeSilent``."""

from typing import NamedTuple
from urllib.parse import quote

import msgspec

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeAnswer, get, request
from node.cli.client.writes import Outdated
from node.common.answers.backups import BucketLocation, ScheduledBackup, ScheduledBackups
from node.records.catalog.backup_schedules import Plan, basis_of_plan

PATH = "/-/backup-schedules"


class PresentSchedule(NamedTuple):
    report: ScheduledBackup | None
    plan: Plan | None
    basis: str


def schedules_at(url: str) -> list[ScheduledBackup]:
    return _read(url)["schedules"]


def scheduled_bucket(url: str, name: str) -> BucketLocation | None:
    """Returns ``None`` unless a backup to this bucket is scheduled, and the node can decrypt its
    location."""
    found = _read(url)
    if all(each["destination"] != name for each in found["schedules"]):
        return None
    return found.get("bucket")


def present_schedule(url: str, node: str) -> PresentSchedule:
    """Reads the schedule of that node's folder, or of the bucket if ``node`` is empty."""
    found = _read(url)
    report = next((each for each in found["schedules"] if each["node_id"] == node), None)
    plans = msgspec.convert(found["plans"], list[Plan])
    plan = next((each for each in plans if each.node == node), None)
    return PresentSchedule(report, plan, basis_of_plan(plan))


def _read(url: str) -> ScheduledBackups:
    return get(url, PATH).require("cannot read the backup schedules", ScheduledBackups)


def set_schedule(
    url: str,
    plan: Plan,
    secrets: str,
    *,
    is_empty: bool = False,
    basis: str = "",
    deletes: int = 0,
) -> ScheduledBackup:
    """``deletes`` is the number of backups that the operator has agreed to lose.
    Raises ``Outdated`` if the ``basis`` no longer holds."""
    body = {
        "plan": msgspec.to_builtins(plan),
        "secrets": secrets,
        "is_empty": is_empty,
    }
    if basis:
        body["basis"] = basis
    if deletes:
        body["deletes"] = deletes
    answer = request(url, "PUT", PATH, body=body)
    if answer.status == 412:
        raise Outdated(f"cannot set the schedule: {answer.reason}")
    return _of_node(answer, plan.node, "cannot set the schedule")


def set_restored_schedule(url: str, plan: Plan, box: str, fallbacks: list[str], given: str) -> None:
    """``box`` and ``fallbacks`` are the saved secrets, which are encrypted."""
    body = {
        "plan": msgspec.to_builtins(plan),
        "secrets": box,
        "restored": True,
        "fallbacks": fallbacks,
        "given": given,
    }
    request(url, "PUT", PATH, body=body).require("cannot set the schedule")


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
