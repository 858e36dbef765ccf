"""``gitquorum setup``: founds a cluster of one node as ``init --url`` does, or joins as ``node join`` does, and runs the node.

Every step can be repeated, so the next run finishes an interrupted one. Root only creates the user, the folder and the
unit. Everything inside the folder is read and written as the service's user (``machine_node.py``).
"""

import os
from dataclasses import asdict, replace
from pathlib import Path
from typing import Annotated

import typer

from node.command.deploy.machines import UNIT_FILE, UNITS
from node.command.doctor.check import Check
from node.command.machine_node import MachineNode, as_owner_of, system_path
from node.command.options import From
from node.command.output import CommandError, Exit, Output
from node.command.own_folder import use_folder
from node.command.setup import folder, service
from node.command.setup.checks import check_machine
from node.command.setup.folder import Record
from node.command.setup.plan import Founding, Joining, Plan, SetupOptions, plan_of, with_broker_password
from node.command.setup.summary import summarize
from node.command.setup.waiting import wait_for_node


def setup(
    context: typer.Context,
    given: Annotated[SetupOptions, From(SetupOptions)],
    output: Output,
    *,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Run the checks and list the steps, but change nothing.")] = False,
) -> None:
    """Make this machine a node that runs as a service. Run it as root, after make install.

    It never overwrites a cluster. Without options, it finishes an interrupted run, or prints the login command again.
    """
    home, plan = MachineNode(), plan_of(given)
    if context.obj.home_is_named and os.path.realpath(context.obj.home.folder) != os.path.realpath(home.folder):
        raise CommandError(f"setup always uses {home.folder}: omit --directory, and unset GITQUORUM_HOME", Exit.USAGE)
    service.check_root()
    with service.alone():
        with as_owner_of(home.folder):
            record = folder.configured_earlier(home.folder, plan)
        if record is None and isinstance(plan, Founding):
            plan = replace(plan, broker=with_broker_password(plan.broker))
        checks = _checked(home.folder, plan, output) if record is None and plan else []
        if dry_run:
            steps = _steps(home.folder, plan, record)
            text = "\n".join(("Nothing was changed. Without --dry-run, setup would:", *(f"  {step}" for step in steps)))
            output.result({"checks": [asdict(each) for each in checks], "steps": steps}, text)
            return
        try:
            _run(context, home, _configured(home.folder, plan, record, output), output)
        except KeyboardInterrupt:
            raise CommandError("interrupted; to continue, run the same command again") from None


def _checked(place: Path, plan: Plan, output: Output) -> list[Check]:
    checks = check_machine(place, plan)
    for each in checks:
        say = output.progress if each.state == "ok" else output.warning
        say(f"{each.state.replace('problem', 'PROBLEM'):<8}{each.check}: {each.detail}")
        if each.fix:
            say(f"{'':<8}fix: {each.fix}")
    if failed := list(dict.fromkeys(each.check for each in checks if each.state == "problem")):
        output.result({"checks": [asdict(each) for each in checks]})
        raise CommandError(f"nothing was changed, because these checks failed: {', '.join(failed)}")
    return checks


def _steps(place: Path, plan: Plan | None, record: Record | None) -> list[str]:
    steps = [] if service.user_ids() else [f"create the user {service.USER}"]
    if record is None and plan:
        steps.append(f"create {place}, with a new private key for {plan.node_id}")
        if isinstance(plan, Joining):
            steps.append(f"redeem the invitation at {plan.invitation.inviter_url}, for the settings and shared keys")
        else:
            steps.append("create the cluster's CA and shared keys")
        steps.append(f"issue a certificate for {plan.url or 'the node'}, and write {place}/node.toml")
    if service.existing_unit() is None:
        steps.append(f"write {system_path(UNITS) / UNIT_FILE}")
    steps.append("enable and start the service, and wait until the node serves")
    arguments = record.arguments if record else plan.arguments if plan else {}
    if "--admin" in arguments and not (record and record.finished):
        steps.append(f"create the cluster admin {arguments['--admin']}, and print a token")
    return steps


def _configured(place: Path, plan: Plan | None, record: Record | None, output: Output) -> Record:
    """Completes the node's folder."""
    ids = service.make_user()
    if record is None:
        assert plan is not None, "without a plan, a run can only continue an earlier one"
        service.make_folder(place, ids)
        with as_owner_of(place):
            return folder.configure(place, plan, output)
    if place.stat().st_uid != ids[0]:
        raise CommandError(f"{place} does not belong to the node; run: chown -R {service.USER}: {place}, then try again")
    with as_owner_of(place):
        again = isinstance(plan, Joining) and folder.is_invited_again(place, record, plan)
        return folder.redeem(place, plan, output) if again and isinstance(plan, Joining) else record


def _run(context: typer.Context, home: MachineNode, record: Record, output: Output) -> None:
    """Starts the node, waits for it, and prints the result."""
    with as_owner_of(home.folder):
        node = folder.own_node(home.folder)
        folder.check_complete(home.folder)
        use_folder(context, home, named=True)
    service.install_unit(home.folder, node.url)
    service.start()
    notes = wait_for_node(home, node, output)
    if other := home.other_login:
        notes.append(f"your login to {other} takes precedence over this node; use -C {home.folder}, or: gitquorum logout")
    with as_owner_of(home.folder):
        summarize(node, record, notes, output)
        folder.mark_finished(home.folder, record)
