"""``gitquorum tx …``"""

from typing import Annotated

import typer

from node.command.line.options import At, Json, commands, url_of
from node.command.output import Output

app = commands("Show transactions.")


@app.command()
def show(
    context: typer.Context,
    transaction: Annotated[
        str,
        typer.Argument(help="Transaction id, as printed by a push. Or, in quotes, the URL returned with an unknown outcome."),
    ],
    repo: Annotated[str | None, typer.Option(metavar="OWNER/REPO", help="The repository in that URL; with --base.")] = None,
    base: Annotated[
        int | None, typer.Option(min=0, help="The base in that URL: finds the outcome even after its record has expired.")
    ] = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Show the outcome of a transaction, its votes, its timing, and the node that settled it."""
    from node.command.cluster import transactions

    transactions.show(url_of(context, node), transaction, Output(as_json), repo, base)
