"""``gitquorum node reset``: detaches nodes from their current cluster. Their data is moved aside,
and is not deleted.

The command also restarts the nodes of a local cluster, and a machine's service.
"""

import re
from contextlib import nullcontext
from pathlib import Path
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.output import Output
from node.cli.deploy.local import processes
from node.cli.deploy.local.down import STOP_TIMEOUT_S
from node.cli.deploy.local.folders import data_dir_of
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.machine_node import MachineNode, as_owner_of
from node.cli.deploy.setup import service
from node.common.text.files import read_toml
from node.storage.reset import FORMER, request_reset


def reset(
    home: Home,
    names: Annotated[
        list[str],
        typer.Argument(metavar="NODE", description="Nodes whose files are on this machine."),
    ],
    output: Output,
    *,
    join: Annotated[
        str, typer.Option(metavar="ID", description="Rejoin only the cluster with this ID.")
    ] = "",
    found: Annotated[
        bool,
        typer.Option(
            "--found",
            description="Found a new, empty cluster. All nodes must be reset with this option.",
        ),
    ] = False,
    yes: Annotated[
        bool, typer.Option("--yes", description="Apply the changes instead of only showing them.")
    ] = False,
) -> None:
    """Move a node's data aside, so that it rejoins the cluster of the other nodes."""
    is_service = isinstance(home, MachineNode)
    with as_owner_of(home.folder) if is_service else nullcontext():
        nodes = _checked(home, names, join, found=found)
        if yes:
            kept = _request(home, nodes, found, join)
        else:
            kept = {node.id: data_dir_of(node) / FORMER for node in nodes}
    if not yes:
        told = "nothing was changed; to do it, add --yes"
    elif home.exists:
        told = f"restarted; continue with: gitquorum {'up' if found else 'status'}"
    elif is_service and not found and service.is_root():
        service.restart()
        told = "restarted; continue with: gitquorum status"
    else:
        installation = nodes[0].installation
        when = "stop all nodes, reset each, and then start them" if found else "restart it"
        told = (
            f"to do it, {when}: "
            f"{installation.advice(*(installation.start if found else installation.restart))}"
        )
    target = f"cluster {join}" if join else "the cluster of the other nodes"
    then = "founds a new, empty cluster with the other members" if found else f"rejoins {target}"
    result = {
        "begun": yes,
        "found": found,
        "kept": {node: str(folder) for node, folder in kept.items()},
    }
    output.result(
        result,
        "\n".join(
            (*(f"{node} moves its data to {to}, and {then}" for node, to in kept.items()), told)
        ),
    )


def _checked(home: Home, names: list[str], join: str, *, found: bool) -> list[ClusterNode]:
    cluster = home.load()
    nodes = list(dict.fromkeys(map(cluster.node, names)))
    elsewhere = [node for node in nodes if not node.config.is_file()]
    if elsewhere:
        there = elsewhere[0].installation
        place = "in its container" if there.prefix else there.place or "on its machine"
        raise CommandError(
            f"the files of {elsewhere[0].id} are not here; run this command {place}", Exit.USAGE
        )
    if join and (found or not re.fullmatch("[0-9a-f]{16}", join)):
        raise CommandError(
            "--join takes a cluster ID (see gitquorum doctor), and cannot be used with --found",
            Exit.USAGE,
        )
    if found and home.exists and len(nodes) < len(cluster.nodes):
        everyone = " ".join(node.id for node in cluster.nodes)
        raise CommandError(
            f"--found requires all nodes; run: gitquorum node reset {everyone} --found", Exit.USAGE
        )
    if found and nodes[0].installation.kind == "systemd":
        settings = read_toml(home.config)
        if settings.get("existing_cluster") or {each["id"] for each in settings["members"]} != {
            n.id for n in cluster.nodes
        }:
            raise CommandError(
                "the machines of this cluster have joined by invitation, so they cannot found one "
                "together. On one of them, run: gitquorum setup --restore BACKUP --force. "
                "It prints a new invitation for each of the others",
                Exit.USAGE,
            )
    return nodes


def _request(home: Home, nodes: list[ClusterNode], found: bool, join: str) -> dict[str, Path]:
    with home.locked() if home.exists else nullcontext():
        if home.exists:
            processes.stop(nodes, STOP_TIMEOUT_S)
        try:
            kept = {
                node.id: request_reset(data_dir_of(node), may_found=found, wanted_id=join)
                for node in nodes
            }
        except OSError as error:
            raise CommandError(f"{error.filename} cannot be written: {error.strerror}") from error
        for node in nodes if home.exists else ():
            processes.start(node)
    return kept
