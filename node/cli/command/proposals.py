"""The ``gitquorum proposal`` commands."""

from typing import Annotated, Any

import typer

from node.cli.client.repositories import path_of, repository_name
from node.cli.client.writes import write
from node.cli.command.options import Confirm, NodeUrl, RepoName, never_ask
from node.cli.command.output import Output

Number = Annotated[int, typer.Argument(description="The pull request's number.", min=1)]


def release(
    url: NodeUrl,
    name: RepoName,
    number: Number,
    commit: Annotated[
        str, typer.Argument(description="The full ID of the head that you have read.")
    ],
    output: Output,
) -> None:
    """Let CI build one commit of a proposal.

    CI runs that commit's code with its secrets. A later push needs another release."""
    path = f"/api/v3{path_of(repository_name(name))}/pulls/{number}/release"
    answer = write(url, "PUT", path, {"sha": commit}, check_with="the same command")
    pull = answer.require(f"#{number} was not released", dict[str, Any])  # GitHub defines this body
    released = pull["proposal"]["released_sha"]
    result = {"repo_id": name, "number": number, "commit": released}
    output.result(result, f"released {released[:12]} of #{number} for building")


def remove(
    url: NodeUrl, name: RepoName, number: Number, output: Output, *, confirm: Confirm = never_ask
) -> None:
    """Remove a proposal for good, with its texts and comments.

    It no longer counts toward its author's limits. Garbage collection deletes its commits and
    large files."""
    path = f"/api/v3{path_of(repository_name(name))}/pulls/{number}"
    confirm(f"Remove #{number} of {name} for good?")
    answer = write(url, "DELETE", path, None, check_with="the same command")
    answer.require(f"#{number} was not removed")
    output.result(
        {"repo_id": name, "number": number, "removed": True},
        f"removed #{number}; to delete its commits and large files now, run: "
        f"gitquorum repo sweep {name} --now",
    )
