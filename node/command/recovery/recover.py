"""``gitquorum repo recover``: continues a repository from one node's copy, after a majority of its voters is lost."""

import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any

import typer

from node.command.client import refuse, request
from node.command.cluster import nodes
from node.command.cluster.stored import stored
from node.command.options import At, ById, url_of
from node.command.output import CommandError, Exit, Output
from node.command.recovery.copies import copies
from node.command.repo.repositories import counted, repository_name

POLL_S = 1.0
REQUEST_S = 300.0
COPY_S = 3600.0


def recover(
    context: typer.Context,
    output: Output,
    name: Annotated[str | None, typer.Argument(help="The repository.", metavar="OWNER/NAME")] = None,
    by_id: ById = False,
    source: Annotated[
        str | None,
        typer.Option(
            "--from", help="The node whose copy continues; with --all, its region. Default: the newest copy.", metavar="NODE"
        ),
    ] = None,
    everything: Annotated[bool, typer.Option("--all", help="Every stored repository that has lost its majority.")] = False,
    into: Annotated[
        Path | None, typer.Option(help="With --all, if the home region is lost: where to write the backup.", metavar="FOLDER")
    ] = None,
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Recover. Without this option, only show what may be lost.")
    ] = False,
    node: At = None,
) -> None:
    """Continue a repository from one copy, after most of its nodes are lost for good.

    --id and --all also recover outposts and trashed or erased repositories. Until then, these block the removal of lost nodes.
    """
    if everything == (name is not None) or (into and not everything) or (by_id and everything):
        raise CommandError("specify either one repository or --all; --into needs --all", Exit.USAGE)
    url = url_of(context, node)
    if name is None:
        from node.command.recovery.recover_all import recover_all  # avoids a circular import

        recover_all(url, source, into, output, accept_loss=accept_loss)
        return
    repository_name(name)
    urls = {each["node_id"]: each["url"] for each in nodes.survey(url)["nodes"]}
    source = _best_source(url, name, by_id) if source is None else nodes.resolve(url, source)
    if source is not None and source not in urls:
        raise CommandError(f"there is no node {source}; the nodes are {', '.join(urls)}", Exit.USAGE)
    report = recovered(urls[source] if source else url, name, output, accept_loss=accept_loss, by_id=by_id)
    cause = f"no answer from {', '.join(report['lost_voters'])}" if report["lost_voters"] else "part of its history is lost"
    lines = [f"{report['reference']}: {cause}", *consequences(report, source)]
    lines.append("done" if report["state"] == "done" else "nothing was changed; to do it, add --accept-loss")
    over = f"{report['reference']} was recovered or given up before, so nothing is left to do"
    output.result(report, over if report["old_state"] == "abandoned" else "\n".join(lines))


def _best_source(url: str, name: str, by_id: bool) -> str | None:
    ids = [name] if by_id else [each.id for each in copies(url, name=name) or ()]
    return stored(url, ids[0]).source if ids else None


def recovered(url: str, name: str, output: Output, *, accept_loss: bool, by_id: bool) -> dict[str, Any]:
    """Recovers a repository from the copy on the node at ``url``, and returns that node's final report."""
    body = {"repo_id": str(repository_name(name)), "accept_loss": accept_loss} | ({"by_id": True} if by_id else {})
    shown = f"--id {name}" if by_id else name

    def step() -> dict[str, Any]:
        answer = request(url, "POST", "/-/recover", body=body, timeout_s=REQUEST_S)
        if not answer.ok:
            raise refuse(answer, f"cannot recover {shown}")
        of_release_030 = {"reference": name, "old_state": "live", "kept_in": name, "old_copies": [], "unusable_copies": []}
        return of_release_030 | dict(answer.body)

    report, give_up_at = step(), time.monotonic() + COPY_S
    if report["state"] == "copying":
        output.progress(f"copying {report['reference']} between nodes")
    while report["state"] == "copying":
        if time.monotonic() > give_up_at:
            raise CommandError(
                "the repository is still being copied; check 'gitquorum node list', and run this command again",
                Exit.UNAVAILABLE,
            )
        time.sleep(POLL_S)
        report = step()
    return report


def consequences(report: Mapping[str, Any], source: str | None) -> Iterator[str]:
    """Yields one line for each item kept or lost by a recovery."""
    yield from _of_outpost(report) if report["old_state"] == "outpost" else _of_repository(report, source)
    if report["refs_in_doubt"]:
        yield f"lost: a push to {', '.join(report['refs_in_doubt'])}, which may have been acknowledged"
    if report["missing_files"]:
        yield f"lost: large files that {source} lacks ({report['missing_files']:,})"
    if report["unusable_copies"]:
        yield f"lost: the newer copy on {', '.join(report['unusable_copies'])}, which is set aside; its files stay there"


def _of_repository(report: Mapping[str, Any], source: str | None) -> Iterator[str]:
    state = report["old_state"]
    if state == "erasing" and report["old_copies"]:
        holders = ", ".join(report["old_copies"])
        yield f"lost: nothing, it was being erased; files of {report['old_id']} may stay in the data directory of {holders}"
    elif state not in ("live", "trash"):
        yield "lost: nothing, it is no longer in use"
    elif not report["new_id"]:
        yield "lost: everything" + "; the name becomes free" * (state == "live")
    else:
        if report["version"]:
            yield f"kept: version {report['version']} from {source} (refs: {report['refs']:,})"
        else:
            yield "kept: only what its outposts or an earlier recovery have, because no copy of it answers"
        yield "lost: any later push, the record of past pushes, and LFS locks"
        if state == "trash":
            yield f"it stays in the trash; to bring it back: gitquorum repo undelete --id {report['new_id']}"


def _of_outpost(report: Mapping[str, Any]) -> Iterator[str]:
    if report["new_id"]:
        yield f"kept: its refs, as the private repository {report['kept_in']}, because they cannot be written to its home"
    elif report["kept_in"]:
        refs = counted(report["refs"], "ref")
        yield f"kept: {refs} that home lacks, as conflict refs; see: gitquorum repo conflicts {report['kept_in']}"
    since = f" after version {report['version']}" if report["version"] else ""
    yield f"lost: any push to the outpost{since} that was not home yet"
    yield "the outpost is removed; to add one again, use: gitquorum repo edit OWNER/REPO --outpost REGION"
