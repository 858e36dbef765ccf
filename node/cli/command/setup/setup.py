"""``gitquorum setup``: founds a cluster of one node as ``init --url`` does, or joins as
``node join`` does, and runs the node.

Every step can be repeated, so the next run finishes an interrupted one. Root only creates the user,
the folder and the unit. Everything inside the folder is read and written as the service's user
(``machine_node.py``).
"""

import os
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Annotated

import typer

from node.cli.backup import number_at, reading, saved_keys
from node.cli.client.errors import CommandError, Exit
from node.cli.client.restoration import awaits_takeover, record_restoration
from node.cli.client.times import given_time
from node.cli.command.backup.machine import shared_by
from node.cli.command.options import Confirm, From
from node.cli.command.output import Output
from node.cli.command.own_folder import use_folder
from node.cli.command.setup import restoring
from node.cli.command.setup.machine import show_first
from node.cli.command.setup.plan import SetupOptions, plan_of, with_broker_password
from node.cli.command.setup.summary import summarize
from node.cli.deploy.machine_node import MachineNode, as_owner_of
from node.cli.deploy.setup import folder, former, service
from node.cli.deploy.setup.folder import Record
from node.cli.deploy.setup.plan import Founding, Joining, Plan
from node.cli.deploy.setup.steps import (
    configured,
    has_node_to_put_aside,
    losses_of_starting_over,
    lost_since,
    remaining_steps,
)
from node.cli.deploy.setup.waiting import wait_for_node
from node.cli.diagnose.setup_checks import check_machine
from node.common.text.shell import quoted
from node.records.catalog.restoration import Restoration
from node.service.checks.check import Check
from node.storage.reset import FORMER


def setup(
    context: typer.Context,
    given: Annotated[SetupOptions, From(SetupOptions)],
    output: Output,
    confirm: Confirm,
    *,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            description=(
                "If this machine has another node, stop it, and put its data and keys aside."
            ),
        ),
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run", description="Run the checks and list the steps, but change nothing."
        ),
    ] = False,
) -> None:
    """Make this machine a node that runs as a service. Run it as root, after make install.

    It never deletes a cluster. Without options, it finishes an interrupted run, or prints the login
    command again.
    """
    home = MachineNode()
    plan = _plan(home, given, output)
    named = context.obj.home.folder if context.obj.home_is_named else None
    if named and os.path.realpath(named) != os.path.realpath(home.folder):
        raise CommandError(
            f"setup always uses {home.folder}: omit --directory, and unset GITQUORUM_HOME",
            Exit.USAGE,
        )

    service.check_root()
    with service.alone():
        with as_owner_of(home.folder):
            use_folder(context, home, named=True)
            starts_over = force and plan is not None and has_node_to_put_aside(home, plan)
            record = None if starts_over else folder.configured_earlier(home.folder, plan)
            given_up = losses_of_starting_over(home.folder) if starts_over else []
        if record is None and isinstance(plan, Founding):
            plan = replace(plan, broker=with_broker_password(plan.broker))
            if plan.backup:
                given_up += lost_since(plan.backup, plan.number, with_keys=bool(plan.shared))
        had_node = force or (home.folder / FORMER).exists()

        if dry_run:
            checks = []
            if record is None and plan and not starts_over:
                checks = _checked(home.folder, plan, output, had_node, dry_run=True)
            steps = given_up + remaining_steps(home.folder, plan, record)
            _show_dry_run(checks, steps, output)
            return

        if given_up:
            show_first(given_up, output, confirm, dry_run=False)
        try:
            if record is None and plan:
                if starts_over:
                    _make_room(home.folder, plan, output)
                else:
                    _checked(home.folder, plan, output, had_node)
            record = configured(home.folder, plan, record, output)
            _run(context, home, record, plan, output)
        except KeyboardInterrupt:
            raise CommandError("interrupted; to continue, run the same command again") from None


def _show_dry_run(checks: list[Check], steps: list[str], output: Output) -> None:
    lines = ["Nothing was changed. Without --dry-run, setup would:"]
    lines += (f"  {step}" for step in steps)
    output.result({"checks": [asdict(each) for each in checks], "steps": steps}, "\n".join(lines))


def _plan(home: MachineNode, given: SetupOptions, output: Output) -> Plan | None:
    """For a restore, the machine's earlier node supplies the URL, and the keys unless they are in
    the backup."""
    if given.restore is None or given.join is not None:
        return plan_of(given)
    service.check_root()
    backup = restoring.backups_at(given.restore, given.store)
    if given.at is not None:
        if given.number:
            raise CommandError("--at and --number cannot be used together", Exit.USAGE)
        time = given_time(given.at)
        with reading(backup) as saved:
            given = replace(given, number=number_at(saved, time, output))
    shared = saved_keys(backup, given.number)
    with as_owner_of(home.folder), suppress(CommandError, ValueError):
        settings = former.settings_of(home.folder)
        if settings:
            given = replace(given, url=given.url or folder.own_node(settings.parent).url)
            shared = shared or shared_by(settings)
    return plan_of(given, shared, backup)


def _make_room(place: Path, plan: Plan, output: Output) -> None:
    """Stops the earlier node before the checks, because it holds the ports.
    It is started again if a check fails."""
    was_running = service.existing_unit() is not None and service.may_be_running()
    if was_running:
        service.stop()
    try:
        _checked(place, plan, output, had_node=True)
    except BaseException:
        if was_running:
            service.start()
        raise
    service.remove_timer()
    with as_owner_of(place):
        aside = former.put_aside(place)
        output.progress(f"the earlier node's data is in {aside}")


def _checked(
    place: Path, plan: Plan, output: Output, had_node: bool, *, dry_run: bool = False
) -> list[Check]:
    checks = check_machine(place, plan, had_node=had_node, dry_run=dry_run)
    for each in checks:
        say = output.progress if each.state == "ok" else output.warning
        say(f"{each.state.replace('problem', 'PROBLEM'):<8}{each.check}: {each.detail}")
        if each.fix:
            say(f"{'':<8}fix: {each.fix}")
    failed = list(dict.fromkeys(each.check for each in checks if each.state == "problem"))
    if failed:
        output.result({"checks": [asdict(each) for each in checks]})
        raise CommandError(f"nothing was changed, because these checks failed: {', '.join(failed)}")
    return checks


def _run(
    context: typer.Context, home: MachineNode, record: Record, plan: Plan | None, output: Output
) -> None:
    """Starts the node, waits for it, and prints the result."""
    with as_owner_of(home.folder):
        node = folder.own_node(home.folder)
        folder.check_complete(home.folder, record)
        use_folder(context, home, named=True)
    service.install_unit(home.folder, node.url)
    service.start()

    # An operator has accepted one loss, and no later one.
    sources = plan.invitation.sources if isinstance(plan, Joining) and not record.finished else ()
    notes = wait_for_node(home, node, output, sources)

    restores = "--restore" in record.arguments
    failure = None
    if restores and not record.finished:
        record_restoration(node.url, Restoration(with_settings=True))
        failure = restoring.restore_backup(node, record, plan)

    if other := home.other_login:
        notes.append(
            f"your login to {other} takes precedence over this node; use "
            f"-C {quoted(home.folder)}, or: gitquorum logout"
        )
    with as_owner_of(home.folder):
        invited = []
        if record.others and record.has_new_url and awaits_takeover(node.url):
            notes.append(restoring.NOT_INVITED)
        elif restores:
            invited = restoring.invite_others(node, record)
        summarize(node, record, notes, output, invited)
        folder.mark_finished(home.folder, record)
    if failure:
        raise failure
