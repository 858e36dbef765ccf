"""``gitquorum repo recover``: continues a repository from one node's copy, after a majority of its
voters is lost."""

from typing import Annotated

import typer

from node.cli.client import nodes
from node.cli.client.copies import copies
from node.cli.client.errors import CommandError, Exit
from node.cli.client.repositories import repository_name
from node.cli.client.stored import stored
from node.cli.command.integrity.in_place import consequences, recovered
from node.cli.command.options import At, ById, From, StoreOptions, url_of
from node.cli.command.output import Output
lazy from node.cli.command.backup.destination import destination_of
lazy from node.cli.command.integrity.recover_all import recover_all


def recover(
    context: typer.Context,
    output: Output,
    name: Annotated[
        str | None, typer.Argument(description="The repository.", metavar="OWNER/REPO")
    ] = None,
    by_id: ById = False,
    source: Annotated[
        str | None,
        typer.Option(
            "--from",
            description=(
                "Continue from this node's copy. With --all, continue from the copies in its "
                "region. Default: the newest copy."
            ),
            metavar="NODE",
        ),
    ] = None,
    everything: Annotated[
        bool,
        typer.Option(
            "--all", description="Recover every stored repository that has lost its majority."
        ),
    ] = False,
    into: Annotated[
        str | None,
        typer.Option(
            description=(
                "With --all, if the home region is lost: save the surviving copies as a backup in "
                "this folder or bucket."
            ),
            metavar="FOLDER",
        ),
    ] = None,
    store: Annotated[StoreOptions, From(StoreOptions)] = StoreOptions(),  # noqa: B008
    accept_loss: Annotated[
        bool,
        typer.Option(
            "--accept-loss", description="Recover. Without this option, only show what may be lost."
        ),
    ] = False,
    node: At = None,
) -> None:
    """Continue a repository from one copy, after most of its nodes are lost for good.

    Use --id or --all for outposts, and for repositories that are in the trash or erased. A lost
    node cannot be removed until these are recovered too."""
    if everything == (name is not None) or (into and not everything) or (by_id and everything):
        raise CommandError("specify either one repository or --all; --into needs --all", Exit.USAGE)
    if store.arguments and not into:
        raise CommandError(f"{store.arguments[0]} needs --into", Exit.USAGE)
    url = url_of(context, node)
    if name is None:
        backups = None if into is None else destination_of(into, store)
        recover_all(url, source, backups, output, accept_loss=accept_loss)
        return
    repository_name(name)
    urls = {each["node_id"]: each["url"] for each in nodes.survey(url)["nodes"]}
    source = _best_source(url, name, by_id) if source is None else nodes.resolve(url, source)
    if source is not None and source not in urls:
        raise CommandError(
            f"there is no node {source}; the nodes are {', '.join(urls)}", Exit.USAGE
        )
    report = recovered(
        urls[source] if source else url, name, output, accept_loss=accept_loss, by_id=by_id
    )
    if report["lost_voters"]:
        cause = f"no answer from {', '.join(report['lost_voters'])}"
    else:
        cause = "part of its history is lost"
    lines = [f"{report['reference']}: {cause}", *consequences(report, source)]
    lines.append(
        "done" if report["state"] == "done" else "nothing was changed; to do it, add --accept-loss"
    )
    over = f"{report['reference']} was recovered or given up before, so nothing is left to do"
    output.result(report, over if report["old_state"] == "abandoned" else "\n".join(lines))


def _best_source(url: str, name: str, by_id: bool) -> str | None:
    ids = [name] if by_id else [each.id for each in copies(url, name=name)]
    return stored(url, ids[0]).source if ids else None
