"""``gitquorum repo where``: the nodes that store a repository."""

import msgspec

from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get
from node.cli.client.stored import stored
from node.cli.command.options import ById, NodeUrl, RepoName
from node.cli.command.output import Output
from node.common.answers.repositories import Voters


def where(url: NodeUrl, name: RepoName, output: Output, by_id: ById = False) -> None:
    """Show which nodes store a repository, and where it is moving."""
    if by_id:
        _where_by_id(url, name, output)
        return
    body = get(url, f"{path_of(repository_name(name))}/voters").require(name, Voters)
    voters = (
        f"{node} (unreachable)" if node in body["unreachable"] else node for node in body["voters"]
    )
    moving = "" if body["target"] == body["voters"] else f"; moving to {', '.join(body['target'])}"
    moving += (
        f"; read replicas on {', '.join(body['read_replicas'])}" if body["read_replicas"] else ""
    )
    output.result(
        body, f"{body['repo_id']}: {', '.join(voters)} at version {body['version']}{moving}"
    )


def _where_by_id(url: str, repository: str, output: Output) -> None:
    """Shows a cluster admin which nodes store the repository with this ID. Works in any state, even
    without a majority."""
    found = stored(url, repository)
    voters = (node if node in found.answering else f"{node} (unreachable)" for node in found.voters)
    lines = [f"{found.reference}: {', '.join(voters)}"]
    lines += (
        f"{each.node} has version {each.version}" + (", set aside" if each.set_aside else "")
        for each in found.copies
    )
    if found.commands:
        lines += (
            "it has no majority; if those voters are lost for good, run:",
            *(f"  {each}" for each in found.commands),
        )
    output.result(msgspec.to_builtins(found), "\n".join(lines))
