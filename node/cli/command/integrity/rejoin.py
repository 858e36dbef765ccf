"""``gitquorum rejoin --node N --from …``: rebuilds a node from the remaining data if the node
cannot rejoin by itself.

A node rejoins by itself once a majority of the other nodes can report the promises that it made
earlier. If that majority is permanently lost, an operator must choose the nodes whose data counts
as complete. This command applies that choice, and can lose acknowledged pushes. It returns when the
node has restored all its repositories.
"""

from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import request
from node.cli.command.options import Apply, DefaultCluster
from node.cli.command.output import Output
from node.cli.deploy.local.home import Home
from node.cli.deploy.running.availability import Availability
from node.cli.deploy.running.waiting import DOCTOR, wait_serving
from node.common.answers.recovery import RejoinPlan
from node.service.quorum_loss.reports import Stored


def rejoin(
    home: DefaultCluster,
    name: Annotated[
        str, typer.Option("--node", description="Node that cannot rejoin by itself (id or number).")
    ],
    sources: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="NODE,…|none",
            description=(
                "Nodes whose records replace what was lost. With none, the node continues with "
                "its own data, however old that is."
            ),
        ),
    ],
    output: Output,
    *,
    accept_loss: Annotated[
        bool,
        typer.Option(
            "--accept-loss",
            description=(
                "Accept that acknowledged pushes held only by other nodes are permanently lost."
            ),
        ),
    ] = False,
    yes: Apply = False,
) -> None:
    """Let a node that lost its data rejoin without a majority of the other nodes.
    Without --yes, this is a dry run."""
    cluster = home.load()
    node = cluster.node(name)
    if sources is None:
        raise CommandError(
            f"{node.id} rejoins by itself once a majority of the other nodes answers (see "
            "gitquorum status). To continue without a majority, name the nodes to copy from: "
            "--from node-1,… or --from none",
            Exit.USAGE,
        )
    if sources == "none":
        chosen = []
    else:
        chosen = [cluster.node(each.strip()).id for each in sources.split(",") if each.strip()]
    wanted = {"sources": chosen, "accept_loss": accept_loss, "dry_run": not yes}
    answer = request(node.url, "POST", "/rejoin", body=wanted)
    if answer.status == 409:
        raise CommandError(f"{node.id}: {answer.reason}", Exit.FAILED)
    body = answer.require(f"{node.id} did not accept the request to rejoin", RejoinPlan)
    result = {"node": node.id, "from": chosen, "begun": body["begun"], "plan": body["plan"]}
    if not yes:
        output.result(
            result, f"{node.id}: {body['plan']}\nnothing was changed; to do it, add --yes"
        )
        return
    try:
        with output.waiting(f"{body['plan']}; waiting for it …"):
            wait_serving(node, output, lambda: _obstacle(home, node.id, chosen))
        told = f"{node.id} has rejoined"
    except _NeedsNextStep:
        told = f"{node.id} is a member again, but cannot restore all its repositories yet; {DOCTOR}"
    output.result(result, told)


class _NeedsNextStep(Exception):
    """The node has rejoined, but the operator has more to do.
    Either more nodes must rejoin, or a repository has no copy."""


def _has_no_copy(repository: Stored) -> bool:
    return repository.source is None and repository.rolled_back is None


def _obstacle(home: Home, name: str, chosen: list[str]) -> str:
    """Returns what blocks the rejoin, or an empty string.
    The rejoining node waits for every node in ``chosen``."""
    cluster = Availability.of(home)
    if name in cluster.working and (
        not cluster.has_majority or any(map(_has_no_copy, cluster.stranded))
    ):
        raise _NeedsNextStep
    absent = [
        each
        for each in chosen
        if each in (*cluster.silent, *cluster.rejoining) or not cluster.working
    ]
    return (
        f"it waits for {', '.join(absent)}, which must be running and have data" if absent else ""
    )
