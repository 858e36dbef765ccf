"""The ``gitquorum lfs`` commands."""

from typing import Annotated, Any
from urllib.parse import quote

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import repository_name
from node.cli.client.rest import get, linearizable_reads, request
from node.cli.client.restoration import awaits_takeover
from node.cli.command.options import NodeUrl, RepoName
from node.cli.command.output import Output, table
from node.common.answers.recovery import UnneededFile, UnneededFiles
from node.common.text.sizes import decimal_size
from node.common.text.wording import counted
from node.records.catalog.restoration import held_back

PRUNE_S = 600.0

_JSON = {"Content-Type": "application/vnd.git-lfs+json"}


@linearizable_reads()
def unlock(
    url: NodeUrl,
    name: RepoName,
    path: Annotated[str, typer.Argument(description="The locked file, as git lfs locks shows it.")],
    output: Output,
) -> None:
    """Remove any user's lock. Requires a token with the admin role on the repository."""
    locks = f"/{repository_name(name)}.git/info/lfs/locks"
    failed = f"{path} was not unlocked"
    answer = get(url, f"{locks}?path={quote(path, errors='replace')}")
    found = answer.require(failed, dict[str, Any])  # Git LFS defines this body
    lock: dict[str, Any] | None = next(
        (each for each in found["locks"] if each["path"] == path), None
    )
    if lock is None:
        raise CommandError(f"{name} has no lock on {path}; see: git lfs locks", Exit.NOT_FOUND)

    answer = request(
        url, "POST", f"{locks}/{lock['id']}/unlock", body={"force": True}, headers=_JSON
    )
    answer.require(failed)
    output.result(
        lock, f"unlocked {path}; {lock['owner']['name']} had locked it at {lock['locked_at']}"
    )


def prune(
    url: NodeUrl,
    output: Output,
    *,
    delete: Annotated[bool, typer.Option("--yes", description="Delete them.")] = False,
) -> None:
    """List the large files in the bucket that no repository uses, and that are older than a day.
    All nodes must be up."""
    files: list[UnneededFile] = []
    with output.waiting("comparing the bucket with all nodes …"):
        for prefix in range(256):
            answer = request(
                url,
                "DELETE" if delete else "GET",
                f"/-/bucket/unneeded/{prefix:02x}",
                timeout_s=PRUNE_S,
            )
            if files:
                failed = f"stopped after {counted(len(files), 'file')}"
            else:
                failed = "the bucket was not pruned"
            files += answer.require(failed, UnneededFiles)["files"]
    size = decimal_size(sum(file["size_bytes"] for file in files))
    what = f"{counted(len(files), 'file')}, {size}"
    if files and not output.as_json:
        output.result(
            files, table(("file", "bytes", "upload"), [tuple(file.values()) for file in files])
        )
    if delete:
        told = f"deleted {what}"
    elif files and awaits_takeover(url):
        warning = held_back("they cannot be deleted")
        told = f"no repository here refers to {what}, but the original cluster may; {warning}"
    else:
        told = f"no repository refers to {what}; delete them with: gitquorum lfs prune --yes"
    output.result(files, told if files else "the bucket has no unreferenced file older than a day")
