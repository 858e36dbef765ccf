"""``gitquorum repair OWNER/REPO --node N``: shows the damage to one node's copy of a repository,
and the planned repair.

A repair may require the node to rejoin. ``--yes`` runs the repair. The scrub does the same
automatically, so this command is for operators who do not want to wait for the scrub.
"""

from contextlib import suppress
from typing import Annotated
from urllib.parse import quote

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import repository_name
from node.cli.client.rest import NodeAnswer, get, refuse, request
from node.cli.client.stored import stored
from node.cli.command.options import Apply, ById, DefaultCluster, RepoName
from node.cli.command.output import Output
from node.cli.deploy.local.home import ClusterNode
from node.common.answers.recovery import Damage, Repaired
from node.common.answers.repositories import Replicas
from node.records.access.records import ACCESS_REPOSITORY

TIMEOUT_S = 3600.0


def repair(
    home: DefaultCluster,
    name: RepoName,
    node_name: Annotated[
        str, typer.Option("--node", description="Node whose copy is repaired (id or number).")
    ],
    output: Output,
    *,
    by_id: ById = False,
    yes: Apply = False,
) -> None:
    """Repair one node's copy of a repository with data from the other nodes.
    Without --yes, this is a dry run."""
    node = home.load().node(node_name)
    path = f"/repair/{quote(str(repository_name(name)))}"
    if by_id:
        path += "?id"
    holders = _holders_of_id(node.url, name) if by_id else _holders(node, name)
    if holders and node.id not in holders and repository_name(name).key != ACCESS_REPOSITORY.key:
        raise CommandError(
            f"{node.id} does not store {name}: use --node with one of {', '.join(holders)}",
            Exit.NOT_FOUND,
        )
    if not yes:
        answer = get(node.url, path, TIMEOUT_S).require(f"{name} on {node.id}", Damage)
        found = answer["found"]
        would = answer["would"]
        lines = [
            f"{name} on {node.id}: {would}",
            *(f"  {each}" for each in found),
            *(["to repair it, add --yes"] if found else []),
        ]
        plan = "\n".join(lines) if would else f"{name} on {node.id} is not damaged"
        output.result({**answer, "node": node.id, "done": False}, plan)
        return
    report = request(node.url, "POST", path, timeout_s=TIMEOUT_S).require(
        f"{name} on {node.id}", Repaired
    )
    if report["found"]:
        words = "; ".join(report["actions"])
    else:
        words = _untouched(get(node.url, path, TIMEOUT_S))
    output.result({**report, "node": node.id, "done": True}, f"{name} on {node.id}: {words}")
    if report["problem"]:
        raise CommandError(f"{name} on {node.id} is not repaired: {report['problem']}", Exit.FAILED)


def _holders(node: ClusterNode, name: str) -> list[str]:
    """Returns the repository's voters (empty if unknown).
    Raises ``CommandError`` if the repository never existed."""
    known = get(node.url, f"/repos/{quote(str(repository_name(name)))}/replicas", local=True)
    if known.status == 404:
        with suppress(CommandError):  # the argument may be a repository ID rather than a name
            return _holders_of_id(node.url, name)
        raise refuse(known, f"{name} on {node.id}")
    if known.ok:
        return [each["node_id"] for each in known.body_as(Replicas).get("replicas", ())]
    return []


def _holders_of_id(url: str, repository: str) -> list[str]:
    found = stored(url, repository)
    return sorted({*found.voters, *(each.node for each in found.copies)})


def _untouched(plan: NodeAnswer) -> str:
    """Explains why nothing was repaired.
    The replica is either intact, or set aside for a problem that a repair cannot fix."""
    would = plan.body_as(Damage)["would"] if plan.ok else ""
    return f"nothing was done; {would}" if would else "not damaged, nothing was done"
