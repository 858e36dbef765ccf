"""What the commands that change a machine's node share: finding that node, showing their steps
first, and restarting it."""

from collections.abc import Callable, Sequence
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import From
from node.cli.command.output import Output
from node.cli.command.own_folder import use_folder
from node.cli.command.previews import review
from node.cli.deploy.machine_node import MachineNode, as_owner_of
from node.cli.deploy.running.statuses import node_statuses
from node.cli.deploy.setup import folder, service
from node.cli.deploy.setup.waiting import wait_until_ready
from node.records.access.removals import Removal

DryRun = Annotated[
    bool, typer.Option("--dry-run", description="List the steps, but change nothing.")
]


def machine_of(context: typer.Context) -> MachineNode:
    """Returns the machine's node, and makes the command use its key."""
    service.check_root()
    home = MachineNode()
    if context.obj.home_is_named and not isinstance(context.obj.home, MachineNode):
        raise CommandError(
            f"this command always uses {home.folder}: omit --directory, and unset GITQUORUM_HOME",
            Exit.USAGE,
        )
    if not home.config.is_file():
        raise CommandError(
            f"this machine has no node in {home.folder}; make one with: gitquorum setup",
            Exit.NOT_FOUND,
        )
    with as_owner_of(home.folder):
        use_folder(context, home, named=True)
    return home


def _machine_alone(context: typer.Context) -> MachineNode:
    home = machine_of(context)
    context.with_resource(service.alone())
    return home


Machine = Annotated[MachineNode, From(_machine_alone)]


def show_first(
    steps: Sequence[str],
    output: Output,
    confirm: Callable[[str], None],
    *,
    dry_run: bool,
) -> bool:
    """Shows the steps, asks on a terminal, and returns whether to take them."""
    lines = [f"  {step}" for step in steps]
    if dry_run:
        output.result(
            {"steps": steps},
            "\n".join(("Nothing was changed. Without --dry-run, this would:", *lines)),
        )
        return False
    review(map(Removal, steps), output, confirm)
    return True


def check_others_ready(home: MachineNode, way_out: str = ", or add --force") -> None:
    """Raises ``CommandError`` if a restart of the machine's node could stop all pushes."""
    with as_owner_of(home.folder):
        me = folder.own_node(home.folder).id
        down = [
            f"{each['id']} ({each['reason']})"
            for each in node_statuses(home)
            if each["id"] != me and not each["ready"]
        ]
    if down:
        raise CommandError(
            f"nothing was changed, because restarting {me} could stop all pushes while another "
            f"node is down: {'; '.join(down)}. Try again when it is back{way_out}",
            Exit.UNAVAILABLE,
        )


def restart(home: MachineNode, output: Output) -> None:
    with as_owner_of(home.folder):
        node = folder.own_node(home.folder)
    service.restart()
    wait_until_ready(home, node, output)
