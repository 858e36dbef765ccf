"""``gitquorum lfs missing``: lists the large files that were never uploaded or are lost.
``--accept`` stops them from being reported."""

import time
from typing import Annotated

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import change
from node.cli.client.repositories import UPLOAD_ADVICE, each_listed, path_of, repository_name
from node.cli.client.rest import get
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output, table
from node.common.answers.repositories import MissingFilePage
from node.common.text.wording import counted

SEARCH_S = 600.0
"""How long the command waits for a node to search one repository."""
PAUSE_S = 0.5
PAGE = 1000


def missing(
    url: NodeUrl,
    output: Output,
    name: Annotated[
        str | None,
        typer.Argument(
            description="The repository to check. Default: all that you may read.",
            metavar="OWNER/REPO",
        ),
    ] = None,
    *,
    accept: Annotated[
        bool,
        typer.Option(
            "--accept",
            description=(
                "Accept their loss, so that they are no longer reported. Requires the admin role."
            ),
        ),
    ] = False,
) -> None:
    """List the large files that were never uploaded, or that the cluster has lost.
    Exits with 1 if there are any."""
    if name is None and accept:
        raise CommandError(
            "--accept needs a repository: gitquorum lfs missing OWNER/NAME --accept", Exit.USAGE
        )
    if name is None:
        _show_all(url, output)
    elif accept:
        _accept(url, name, output)
    else:
        _show(url, name, output)


def _show(url: str, name: str, output: Output) -> None:
    with output.waiting(f"searching {name} for pointers …"):
        found = page = _searched(url, name, f"limit={PAGE}")
        files = list(found["files"])
        while page["next"]:
            page = _searched(url, name, f"limit={PAGE}&cursor={page['next']}")
            files += page["files"]
    nothing = f"{name} has all its large files"
    if found["accepted"]:
        nothing += f", except {found['accepted']:,} whose loss was accepted"
    output.result(_summary(found) | {"files": files}, "\n".join(files) or nothing)
    if files:
        raise CommandError(
            f"{name} lacks {counted(len(files), 'large file')}: {UPLOAD_ADVICE}\n"
            "to see their paths, run in a clone: git lfs ls-files --all --long\n"
            "if they are lost for good, its admin can run: "
            f"gitquorum lfs missing {repository_name(name)} --accept"
        )


def _show_all(url: str, output: Output) -> None:
    lacking = []
    failures = []
    searched = 0
    with output.waiting("searching the repositories for pointers …"):
        for repository in each_listed(url):
            try:
                found = _searched(url, repository["repo_id"])
            except CommandError as error:
                failures.append(str(error))
                continue
            searched += 1
            if found["count"] or found["accepted"]:
                lacking.append(found)
    for failure in failures:
        output.warning(failure)
    rows = [(each["repo_id"], each["count"], each["accepted"]) for each in lacking]
    nothing = f"no large file is missing in {counted(searched, 'repository', 'repositories')}"
    output.result(
        list(map(_summary, lacking)),
        table(("repository", "missing", "accepted as lost"), rows) if rows else nothing,
    )
    if any(each["count"] for each in lacking):
        raise CommandError(
            "large files are missing; to list them: gitquorum lfs missing OWNER/NAME"
        )
    if failures:
        raise CommandError(
            f"{counted(len(failures), 'repository', 'repositories')} could not be searched",
            Exit.UNAVAILABLE,
        )


def _accept(url: str, name: str, output: Output) -> None:
    with output.waiting(f"searching {name} for pointers …"):
        found = _searched(url, name)
    if not found["count"]:
        output.result(_summary(found), f"{name} has no loss to accept")
        return
    if found["obstacle"]:
        raise CommandError(found["obstacle"])
    patch = {found["repo_id"].lower(): {"lost_files": found["lost_files"]}}
    change(url, patch, "the loss was not accepted", check_with=f"gitquorum lfs missing {name}")
    told = (
        f"accepted the loss of {counted(found['count'], 'large file')} in {name}; "
        "an upload is still possible"
    )
    output.result(
        _summary(found) | {"count": 0, "accepted": found["count"] + found["accepted"]}, told
    )


def _searched(url: str, name: str, query: str = "limit=1") -> MissingFilePage:
    """Repeats the request until the node has searched the whole repository.
    Raises ``CommandError`` and ``NodeSilent``."""
    deadline_at = time.monotonic() + SEARCH_S
    while time.monotonic() < deadline_at:
        answer = get(url, f"{path_of(repository_name(name))}/missing-files?{query}")
        page = answer.require(name, MissingFilePage)
        if page["complete"]:
            return page
        time.sleep(PAUSE_S)
    raise CommandError(
        f"the search of {name} has not finished; try again, or ask an operator", Exit.UNAVAILABLE
    )


def _summary(found: MissingFilePage) -> dict[str, object]:
    return {"repo_id": found["repo_id"], "count": found["count"], "accepted": found["accepted"]}
