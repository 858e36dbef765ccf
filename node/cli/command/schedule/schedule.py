"""``gitquorum schedule-backup``: gives the cluster a backup schedule, and waits for its first
backup. The nodes run it (``service/backups``)."""

import os
from collections.abc import Container
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from node.cli.backup import (
    Destination,
    check_destination,
    deleted_by,
    is_encrypted,
    is_url,
    secrets_of,
)
from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import NodeSilent, first_alive
from node.cli.client.schedules import (
    PresentSchedule,
    present_schedule,
    remove_schedule,
    request_run,
    scheduled_bucket,
    schedules_at,
    set_schedule,
)
from node.cli.client.writes import redone
from node.cli.command.backup.destination import destination_of
from node.cli.command.options import Confirm, Consent, From, StoreOptions
from node.cli.command.output import Output, facts
from node.cli.command.schedule.folder import check_folder, hand_over, open_to_service
from node.cli.command.schedule.location import updated_destination
from node.cli.command.schedule.options import (
    PlanOptions,
    clock,
    given_options,
    utc_time,
    what_is_kept,
    when,
)
from node.cli.command.schedule.reach import reach
from node.cli.command.schedule.removals import deletions, dropped_settings
from node.cli.command.schedule.waiting import await_results
from node.cli.command.setup.machine import DryRun, machine_of, show_first
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.machine_node import MachineNode
from node.cli.deploy.setup import service
from node.common.answers.backups import ScheduledBackup
from node.common.text.shell import quoted
from node.migrations.backup_timer import Timer
from node.records.catalog.backup_schedules import Plan

UNKNOWN_FOLDER = "the timer's folder"


def _node_home(context: typer.Context) -> Home:
    """A schedule needs a node's key, so a login does not count."""
    home: Home = context.obj.home
    machine = MachineNode()
    has_service = machine.is_readable or machine.is_locked
    if isinstance(home, MachineNode) or (has_service and not context.obj.home_is_named):
        return machine_of(context)
    home.load()
    return home


def schedule_backup(
    home: Annotated[Home, From(_node_home)],
    path: Annotated[
        str | None,
        typer.Argument(
            description="s3://BUCKET/PREFIX, or a folder on another disk of this machine.",
            metavar="DESTINATION",
        ),
    ],
    options: Annotated[PlanOptions, From(PlanOptions)],
    store: Annotated[StoreOptions, From(StoreOptions)],
    output: Output,
    confirm: Confirm,
    consent: Consent,
    *,
    given: Annotated[set[str], From(given_options)],
    update: Annotated[
        bool,
        typer.Option("--update", description="Fail unless the destination has a schedule already."),
    ] = False,
    show: Annotated[
        bool, typer.Option("--show", description="Show the schedules and results.")
    ] = False,
    now: Annotated[
        bool, typer.Option("--now", description="Run an existing schedule now.")
    ] = False,
    off: Annotated[
        bool, typer.Option("--off", description="Remove the schedule. The backups stay.")
    ] = False,
    dry_run: DryRun = False,
) -> None:
    """Schedule regular backups, and make the first one now. Run it as root on a node's machine, or
    in a node's container.

    The backups include the cluster's shared keys, and the cluster verifies them regularly. By
    default, it keeps 24 hourly, 30 daily and 12 monthly backups. For a nightly backup to a folder,
    it keeps the last 30. Backups that you make by hand always stay.

    If a schedule exists, only the options that you give change. A count of 0 turns a --keep option
    off. A change that deletes backups lists them first, and needs your consent.
    """
    actions = (show, now, off).count(True)
    if not (actions or path):
        raise CommandError(
            "name the folder or the bucket of the backups, or give --show, --now or --off",
            Exit.USAGE,
        )
    if actions > 1 or (actions and (update or options != PlanOptions())):
        raise CommandError("--show, --now and --off take only the destination", Exit.USAGE)
    command = _Command(home, output, confirm, consent, dry_run=dry_run)
    if show:
        command.show()
    elif now:
        command.run_now(path)
    elif off:
        command.remove(path)
    elif path:
        options.check()
        redone(lambda: command.set(path, store, options, given, must_exist=update))


class _Command:
    def __init__(
        self, home: Home, output: Output, confirm: Confirm, consent: Consent, *, dry_run: bool
    ) -> None:
        self._home = home
        self._machine = home if isinstance(home, MachineNode) else None
        self._output = output
        self._confirm = confirm
        self._consent = consent
        self._dry_run = dry_run

    def set(
        self,
        path: str,
        store: StoreOptions,
        options: PlanOptions,
        given: Container[str],
        *,
        must_exist: bool,
    ) -> None:
        """Makes a schedule, or changes the destination and the ``given`` options of the present
        one. Raises ``Outdated`` if another command changes it in the meantime."""
        destination = self._destination(path, store)
        node = self._own_node().id if destination.path else ""
        folder = destination.path and destination.path.resolve()
        if folder:
            check_folder(folder, self._home.folder)
            destination = replace(destination, name=str(folder))
        secrets = secrets_of(destination)
        present = present_schedule(self._url(), node)
        old = self._plan_in_force(present, node)
        if must_exist and (old is None or old.destination != destination.name):
            advice = "omit --update, or see: gitquorum schedule-backup --show"
            raise CommandError(
                f"no backup to {destination.name} is scheduled; {advice}", Exit.NOT_FOUND
            )
        if old is None:
            plan = options.plan(destination.name, node)
        else:
            _check_still_encrypted(old, destination, store)
            plan = options.updated(
                msgspec.structs.replace(old, destination=destination.name), given
            )

        deleted = deleted_by(destination, present.plan, plan, datetime.now(UTC))
        if not self._shown_change(old, plan, destination, deleted):
            return
        backups = 0
        # A mistake must not replace a working schedule.
        if not folder or (folder / "backups").exists():
            backups = check_destination(self._url(), destination, self._output)
        try:
            if folder:
                self._prepare(destination, folder)
            with self._output.waiting(f"waiting for a node to accept {plan.destination} …"):
                schedule = set_schedule(
                    self._url(),
                    plan,
                    secrets,
                    is_empty=not backups,
                    basis=present.basis,
                    deletes=len(deleted),
                )
        except CommandError:
            if folder:
                self._reopen_scheduled_folder(plan)
            raise
        if folder and self._machine:
            service.remove_timer()
        schedule = await_results(self._url, schedule, self._output)
        self._output.result(
            _result(schedule) | {"at": clock(plan.at_minute) if old else options.at},
            f"{plan.destination} has a backup, and gets one {when(plan.every_h, schedule['at'])}",
        )

    def _destination(self, path: str, store: StoreOptions) -> Destination:
        if not is_url(path):
            return destination_of(path, store)
        name = Destination(path.rstrip("/")).name
        stored = scheduled_bucket(self._url(), name)
        if stored is None:
            return destination_of(path, store)
        return updated_destination(path, store, stored)

    def _plan_in_force(self, present: PresentSchedule, node: str) -> Plan | None:
        """Returns ``None`` if the new schedule starts from the defaults.
        The cluster's record of a timer lacks its settings, so they come from its units."""
        if present.report and not present.report["timer"]:
            return present.plan
        timer = self._timer() if node else None
        if timer is None:
            return None
        at = timer.at or PlanOptions.at
        options = PlanOptions(at=at, keep=timer.keep, keep_all=not timer.keep)
        return options.plan(timer.folder or UNKNOWN_FOLDER, node)

    def _timer(self) -> Timer | None:
        return service.backup_timer() if self._machine else None

    def _shown_change(
        self, old: Plan | None, plan: Plan, destination: Destination, deleted: list[int]
    ) -> bool:
        steps = self._steps(plan, destination)
        if plan.node and self._timer():
            steps.append("remove the systemd timer that has made the backups so far")
        if old:
            if old.destination != plan.destination:
                steps.append(f"make no more backups to {old.destination}")
            steps += dropped_settings(old, plan)
        return self._shown_first([*steps, *deletions(deleted)], deletes=bool(deleted))

    def _steps(self, plan: Plan, destination: Destination) -> list[str]:
        times = when(plan.every_h, utc_time(plan))
        runner = plan.node or "any healthy node"
        steps = [
            f"let {runner} back up the cluster to {plan.destination}, now and {times}",
            f"keep {what_is_kept(dict(plan.keep))}",
        ]
        if plan.keep:
            steps.append(f"let the backups reach back {reach(plan.keep, plan.every_h)}")
        if not plan.node:
            server = destination.endpoint or "Amazon S3"
            steps.append(f"find the bucket at {server}, in the region {destination.region}")
        if plan.verify_days:
            steps.append(f"verify the backups now and every {plan.verify_days} days")
        steps.append(_keys_step(destination))
        if destination.ca:
            steps.append("let the nodes trust the certificates in SSL_CERT_FILE for this bucket")
        if destination.credentials.role_region:
            steps.append("let each node use the role of its machine or pod")
        elif not plan.node:
            steps.append("store the bucket's credentials in the cluster, encrypted")
        elif self._machine:
            steps.append(f"give that folder to the user {service.USER}, which may restart the node")
        return steps

    def _prepare(self, destination: Destination, folder: Path) -> None:
        if self._machine is None:
            hand_over(destination, folder, self._home.folder)
            return
        with service.alone():
            hand_over(destination, folder, self._home.folder)
            open_to_service(self._machine, folder, self._output)

    def _reopen_scheduled_folder(self, refused: Plan) -> None:
        """The node's unit allows only one folder, which must be that of the schedule in force."""
        if self._machine is None:
            return
        with suppress(CommandError, NodeSilent), service.alone():
            kept = present_schedule(self._url(), refused.node).report
            if kept is None or kept["timer"]:
                service.set_backup_access(None)
            elif kept["destination"] != refused.destination:
                open_to_service(self._machine, Path(kept["destination"]), self._output)

    def show(self) -> None:
        schedules = schedules_at(self._url())
        if not schedules or self._output.as_json:
            self._output.result({"schedules": schedules}, "no backup is scheduled")
            return
        for each in schedules:
            self._output.result(None, facts(_facts(each)))

    def run_now(self, path: str | None) -> None:
        schedule = self._chosen(path)
        if schedule is None:
            raise CommandError("no backup is scheduled", Exit.NOT_FOUND)
        if schedule["timer"]:
            command = f"gitquorum schedule-backup {quoted(schedule['destination'])}"
            raise CommandError(
                "a systemd timer makes this backup; to replace it with a schedule, "
                f"run on {schedule['node_id']}: {command}",
                Exit.USAGE,
            )
        if schedule["backup"]["state"] == "held":
            raise CommandError(schedule["backup"]["detail"])
        if self._dry_run:
            self._shown_first([f"back up the cluster to {schedule['destination']} now"])
            return
        requested = request_run(self._url(), schedule["node_id"])
        schedule = await_results(self._url, requested, self._output)
        said = schedule["backup"]["detail"]
        if schedule["backup"]["state"] == "warning":
            # The warning has already shown the details.
            said = f"{schedule['destination']} has a new backup"
        self._output.result(_result(schedule), said)

    def remove(self, path: str | None) -> None:
        own = self._own_node().id
        timer = self._timer()
        if timer and (path is None or os.path.realpath(path) == timer.folder):
            node, name = own, timer.folder or UNKNOWN_FOLDER
        elif schedule := self._chosen(path):
            node, name = schedule["node_id"], schedule["destination"]
        else:
            self._output.result({"folder": None}, "no backup is scheduled here")
            return
        if not self._shown_first([f"make no more backups to {name}"]):
            return
        if self._machine and node == own:
            service.remove_timer()
            service.set_backup_access(None)
        remove_schedule(self._url(), node)
        self._output.result({"folder": None}, f"no backup to {name} is scheduled any more")

    def _chosen(self, path: str | None) -> ScheduledBackup | None:
        """Returns the schedule with this destination. Without one, it is that of this node's
        folder, or else the bucket's."""
        own = self._own_node().id
        schedules = schedules_at(self._url())
        if path is None:
            found = [each for each in schedules if each["node_id"] in (own, "")]
        else:
            names = (path.rstrip("/"), os.path.realpath(path))
            found = [each for each in schedules if each["destination"] in names]
            if not found:
                advice = "see: gitquorum schedule-backup --show"
                raise CommandError(f"no backup to {path} is scheduled; {advice}", Exit.NOT_FOUND)
        # Several machines may use the same path. That of a removed node has no machine to run on.
        members = {each.id for each in self._home.load().nodes}
        if path:
            found.sort(key=lambda each: (each["node_id"] in members, each["node_id"] != own))
        else:
            found.sort(key=lambda each: each["node_id"] != own)
        return found[0] if found else None

    def _shown_first(self, steps: list[str], *, deletes: bool = False) -> bool:
        ask = self._consent if deletes else self._confirm
        return show_first(steps, self._output, ask, dry_run=self._dry_run)

    def _own_node(self) -> ClusterNode:
        """In a local cluster, that is the first node."""
        nodes = self._home.load().nodes
        return next((each for each in nodes if each.folder == self._home.folder), nodes[0])

    def _url(self) -> str:
        urls = (self._own_node().url, *(each.url for each in self._home.load().nodes))
        return first_alive(dict.fromkeys(urls), local=self._home.exists)


def _check_still_encrypted(old: Plan, destination: Destination, store: StoreOptions) -> None:
    """A bucket needs no check, because it always needs a secret or ``--no-encryption``."""
    if destination.secret or store.no_encryption or not destination.path:
        return
    if is_encrypted(Path(old.destination)):
        raise CommandError(
            f"the scheduled backups in {old.destination} are encrypted: "
            "name a secret with --secret-file, or decline with --no-encryption",
            Exit.USAGE,
        )


def _keys_step(destination: Destination) -> str:
    reader = "has the backups and their secret" if destination.secret else "can read the backups"
    return (
        "save the cluster's shared keys and passwords there too, "
        f"so whoever {reader} can pose as the cluster"
    )


def _result(schedule: ScheduledBackup) -> dict[str, Any]:
    return {
        "folder": schedule["destination"],
        "keep": schedule["keep"].get("last", 0),
        "schedule": schedule,
    }


def _facts(schedule: ScheduledBackup) -> dict[str, object]:
    node = schedule["node_id"]
    if schedule["timer"]:
        plan = {"when": "every night, from a systemd timer"}
    else:
        times = when(schedule["every_hours"], schedule["at"])
        plan = {"when": times, "keeps": what_is_kept(schedule["keep"])}
        if schedule["keep"]:
            plan["reach"] = reach(schedule["keep"], schedule["every_hours"])
    return {
        "destination": schedule["destination"] + (f" on {node}" if node else ""),
        **plan,
        "backup": schedule["backup"]["detail"],
        "verification": schedule["verification"]["detail"],
    }
