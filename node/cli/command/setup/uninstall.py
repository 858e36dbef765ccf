"""``gitquorum uninstall``: undoes ``setup`` and ``make install``.
The program goes last, so that a rerun can finish."""

import shutil
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import Apply
from node.cli.command.output import Output
from node.cli.command.own_folder import use_folder
from node.cli.deploy.machine_node import MachineNode, as_owner_of, system_path
from node.cli.deploy.machines import PROGRAM
from node.cli.deploy.setup import former, service
from node.storage.volumes import remove_node_folder

LINK = "/usr/local/bin/gitquorum"


def uninstall(
    context: typer.Context,
    output: Output,
    *,
    purge: Annotated[
        bool,
        typer.Option(
            "--purge", description="Also delete the node's repositories, keys and settings."
        ),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force", description="Continue although the node is still a member of a cluster."
        ),
    ] = False,
    yes: Apply = False,
) -> None:
    """Remove the service and the program from this machine. The data stays. To bring the node back,
    run make install and then setup."""
    service.check_root()
    home = MachineNode()
    program = system_path(PROGRAM).parents[1]
    with service.alone():
        with as_owner_of(home.folder):
            use_folder(context, home, named=True)
            peers = former.standings(home, trust_list=True)[1]
            stored = former.repositories_in(home.folder)
        steps = [
            "stop the node, and remove its systemd units",
            f"remove the program in {program}",
        ]
        if home.folder.exists():
            steps.append(
                f"{'permanently delete' if purge else 'keep'} {home.folder}, "
                f"with the node's keys and {stored}"
            )
        if peers:
            steps.append(
                f"leave {', '.join(peers)} without this member; to avoid that, "
                "drain and remove the node first"
            )
        if yes and peers and not force:
            raise CommandError(
                f"this node is still in a cluster with {', '.join(peers)}. Remove it first "
                "(see: gitquorum manual run/scaling#remove-a-node), or add --force",
                Exit.USAGE,
            )
        lines = [
            "Done:" if yes else "Nothing was changed. With --yes, uninstall would:",
            *(f"  {step}" for step in steps),
        ]
        if yes:
            service.remove()
            if purge:
                remove_node_folder(home.folder)
        output.result({"done": yes, "purged": yes and purge, "steps": steps}, "\n".join(lines))
        if yes:
            link = system_path(LINK)
            if link.is_symlink() and link.resolve().is_relative_to(program.resolve()):
                link.unlink()
            if program.exists():
                shutil.rmtree(program)
