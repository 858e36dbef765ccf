"""``gitquorum node join``: redeems an invitation, and creates the node's folder, as ``init --url``
does for the founders.

The private key is written first and ``node.toml`` last, so an interrupted run can be repeated with
the same invitation. A complete folder is left unchanged, and the command reports success, as long
as the node has never been started.
"""

import os
from pathlib import Path
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import read_secret
from node.cli.command.output import Output
from node.cli.deploy.join import is_invited, redeem
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.machines import make_node_folder, start_commands
from node.common.crypto.invitations import InvitationText
from node.common.crypto.keys import KeyRefused
from node.common.platform.installation import NODE_FOLDER
from node.storage.gitignore import ignore_folder


def join(
    invitation: Annotated[
        str,
        typer.Argument(
            description="The invitation that node add printed, or - to read it from stdin."
        ),
    ],
    output: Output,
    folder: Annotated[
        Path,
        typer.Option(
            metavar="FOLDER", description="Where to keep the node's key, settings and data."
        ),
    ] = Path(NODE_FOLDER),
    serve: Annotated[
        bool, typer.Option("--serve", description="Then run the node in the foreground.")
    ] = False,
) -> None:
    """On a new machine: make a private key, and fetch the cluster's settings. gitquorum setup
    --join also starts the node."""
    parsed = read_invitation(invitation)
    folder = folder.absolute()
    make_node_folder(folder, output)
    place = ClusterNode(parsed.node_id, 0, folder)
    if (place.data / ".journal").exists() or (
        place.config.exists() and not is_invited(place, parsed)
    ):
        raise CommandError(f"{folder} already contains a node; choose another folder with --folder")
    ignore_folder(folder)
    url = redeem(place, parsed, output, "gitquorum node join")
    start = "\n  ".join(["start it as root with:", *start_commands(folder)])
    output.result(
        {"node_id": place.id, "url": url, "config": str(place.config)},
        None if serve else f"{place.id} is set up; {start}",
    )
    if serve:
        command = processes.node_command(place)
        os.execv(command[0], command)


def read_invitation(text: str) -> InvitationText:
    """Parses an invitation, or with ``-`` a line from stdin.
    That may be the whole command that ``node add`` has printed."""
    if text == "-":
        line = read_secret("Invitation: ", 4096)
        text = line.strip().rpartition(" ")[2]
    try:
        return InvitationText.parse(text)
    except KeyRefused as error:
        raise CommandError(str(error), Exit.USAGE) from error
