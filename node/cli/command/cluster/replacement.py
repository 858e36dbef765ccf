"""``gitquorum node replace``: gives the name and the address of a lost node to a new one, with a
new key and no data."""

from collections.abc import Callable, Sequence
from dataclasses import asdict
from typing import Annotated
from urllib.parse import quote

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.nodes import PATH, call
from node.cli.command.options import Confirm
from node.cli.command.output import Output
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.local.replace import replace_local
from node.cli.deploy.running.availability import Availability
from node.cli.diagnose.doctor.recovery import rejoin_losses
from node.common.answers.members import NodeInvitation
from node.service.checks.check import shown_losses


def replace_nodes(
    home: Home,
    names: Annotated[
        list[str],
        typer.Argument(
            description="Ids (node-2) or numbers (2) of the lost nodes.", metavar="NODE"
        ),
    ],
    output: Output,
    confirm: Confirm,
    *,
    accept_loss: Annotated[
        bool,
        typer.Option(
            "--accept-loss",
            description=(
                "If a cluster of machines has lost its majority, give up the pushes that only the "
                "lost nodes had."
            ),
        ),
    ] = False,
) -> None:
    """Replace lost nodes with new ones that have the same names and addresses. Prints the command
    for each new machine.

    In a local cluster, it starts the new nodes itself."""
    cluster = home.load()
    if home.exists:
        output.result(replace_local(home, names, output, confirm))
    else:
        _invite(
            home,
            list(dict.fromkeys(map(cluster.node, names))),
            output,
            confirm,
            accept_loss=accept_loss,
        )


def _invite(
    home: Home,
    lost: Sequence[ClusterNode],
    output: Output,
    confirm: Callable[[str], None],
    *,
    accept_loss: bool,
) -> None:
    if lost[0].installation.kind in ("compose", "kubernetes"):
        raise CommandError(
            "a container's key is kept outside it, so replace only its volume "
            "(see: gitquorum manual run/recovery#replace-a-dead-machine)",
            Exit.USAGE,
        )
    cluster = Availability.of(home)
    names = ", ".join(node.id for node in lost)
    if not cluster.members:
        raise CommandError(
            "no node with data answers; for the next step, run: gitquorum doctor", Exit.UNAVAILABLE
        )
    running = [node.id for node in lost if node.id not in cluster.silent]
    if running:
        raise CommandError(
            f"{running[0]} is running; only a node that is switched off for good can be replaced",
            Exit.USAGE,
        )
    losses = rejoin_losses(cluster) if accept_loss or not cluster.has_majority else ()
    output.warning(
        "Once a new machine has joined, the old key of its node stops working. "
        f"Keep {names} switched off."
    )
    for line in shown_losses(losses):
        output.warning(line)
    if not (cluster.has_majority or accept_loss):
        output.result({"replaced": [], "may_lose": [asdict(each) for each in losses]})
        raise CommandError(
            f"nothing was changed, because {', '.join(cluster.working)} cannot know what only the "
            "lost nodes have stored; if they will not return, add --accept-loss",
            Exit.USAGE,
        )
    confirm(f"Replace {names}?")
    url = cluster.by_id[cluster.working[0]].url
    body = {"accept_loss_from": cluster.working * accept_loss}
    made = [
        call(
            url,
            "POST",
            f"{PATH}/{quote(node.id)}/replacement",
            f"cannot replace {node.id}",
            NodeInvitation,
            body,
        )
        for node in lost
    ]
    output.progress(
        "Run this as root on each new machine, after make install, "
        f"and before {made[0]['expires_at']}. Keep it secret: it grants full access."
    )
    lines = (
        f"# {node.installation.place}\ngitquorum setup --join {each['invitation']}"
        for node, each in zip(lost, made, strict=True)
    )
    result = {
        "replaced": [node.id for node in lost],
        "invitations": made,
        "may_lose": [asdict(each) for each in losses],
    }
    output.result(result, "\n".join(lines))
