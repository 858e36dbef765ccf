"""``gitquorum access …``"""

from pathlib import Path
from typing import Annotated

import typer

from node.command.line.options import At, Json, commands, url_of
from node.command.output import Output

app = commands("Export, import and review accounts, groups and permissions.")


@app.command()
def export(context: typer.Context, node: At = None) -> None:
    """Print all records as JSON: accounts, groups, repository settings and token hashes."""
    from node.command.access import transfer

    transfer.export(url_of(context, node))


@app.command("import")
def import_(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="As printed by: gitquorum access export", metavar="FILE")],
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Apply the changes instead of only showing them.")] = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Replace all access records with those in a file, removing any others. A dry run without --yes."""
    from node.command.access import transfer

    transfer.import_(url_of(context, node), file, Output(as_json), yes=yes)


@app.command()
def log(
    context: typer.Context,
    account: Annotated[str | None, typer.Argument(help="Only changes made by or to this account.", metavar="[NAME]")] = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Show the history of permission changes for everything you administer."""
    from node.command.access import log as changes

    changes.show(url_of(context, node), account, Output(as_json))
