"""``gitquorum node reset``: detaches nodes from their current cluster. Their data is moved aside, and is not deleted.

If the nodes belong to a local cluster, the command also restarts them.
"""

import os
import re
from contextlib import nullcontext
from pathlib import Path
from typing import Annotated

import typer

from node.command.local import processes
from node.command.local.down import STOP_TIMEOUT_S
from node.command.local.home import ClusterNode, Home
from node.command.options import OwnedHome
from node.command.output import CommandError, Exit, Output
from node.common.text.files import read_toml
from node.storage.reset import FORMER, request_reset


def reset(
    home: OwnedHome,
    names: Annotated[list[str], typer.Argument(metavar="NODE...", help="Nodes whose files are on this machine.")],
    output: Output,
    *,
    join: Annotated[str, typer.Option(metavar="ID", help="Rejoin only the cluster with this ID.")] = "",
    found: Annotated[bool, typer.Option("--found", help="Found a new, empty cluster. Reset all nodes this way.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Apply the changes instead of only showing them.")] = False,
) -> None:
    """Move a node's data aside, so that it rejoins the cluster of the other nodes."""
    cluster = home.load()
    nodes = list(dict.fromkeys(map(cluster.node, names)))
    if elsewhere := [node.id for node in nodes if not node.config.is_file()]:
        raise CommandError(
            f"the files of {', '.join(elsewhere)} are not here; run this command on that node's machine", Exit.USAGE
        )
    if join and (found or not re.fullmatch("[0-9a-f]{16}", join)):
        raise CommandError("--join takes a cluster ID (see gitquorum doctor), and cannot be used with --found", Exit.USAGE)
    if found and home.exists and len(nodes) < len(cluster.nodes):
        everyone = " ".join(node.id for node in cluster.nodes)
        raise CommandError(f"--found requires all nodes; run: gitquorum node reset {everyone} --found", Exit.USAGE)
    target = f"cluster {join}" if join else "the cluster of the other nodes"
    then = "founds a new, empty cluster with the other members" if found else f"rejoins {target}"
    if yes:
        kept = _request(home, nodes, found, join)
        restarted = "gitquorum up" if found else "gitquorum status"
        told = f"restarted; continue with: {restarted}" if home.exists else "restart the node now to do it"
    else:
        kept = {node.id: _data_dir(node) / FORMER for node in nodes}
        told = "nothing was changed; to do it, add --yes"
    result = {"begun": yes, "found": found, "kept": {node: str(folder) for node, folder in kept.items()}}
    output.result(result, "\n".join((*(f"{node} moves its data to {to}, and {then}" for node, to in kept.items()), told)))


def _request(home: Home, nodes: list[ClusterNode], found: bool, join: str) -> dict[str, Path]:
    with home.locked() if home.exists else nullcontext():
        if home.exists:
            processes.stop(nodes, STOP_TIMEOUT_S)
        try:
            kept = {node.id: request_reset(_data_dir(node), may_found=found, wanted_id=join) for node in nodes}
        except OSError as error:
            raise CommandError(f"{error.filename} cannot be written: {error.strerror}") from error
        for node in nodes if home.exists else ():
            processes.start(node)
    return kept


def _data_dir(node: ClusterNode) -> Path:
    """Returns the node's data directory. On the node's own machine, environment variables override the configuration file."""
    overridden = node.address and os.environ.get("GITQUORUM_DATA_DIR")
    return node.folder / str(overridden or read_toml(node.config).get("data_dir", node.data.name))
