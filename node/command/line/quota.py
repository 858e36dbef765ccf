"""``gitquorum quota …``"""

from typing import Annotated

import typer

from node.command.line.options import At, Json, commands, url_of
from node.command.output import Output

app = commands("Limit the storage of repositories, accounts and groups.")

Name = Annotated[str, typer.Argument(help="A repository (acme/web), an account or a group.", metavar="NAME")]
Size = Annotated[str, typer.Argument(help="For example 500MiB or 10GB. none removes the quota.", metavar="SIZE")]


@app.command("set")
def set_(context: typer.Context, name: Name, size: Size, node: At = None, as_json: Json = False) -> None:
    """Set or remove a quota. Requires a cluster admin."""
    from node.command.access import quotas

    quotas.set_(url_of(context, node), name, size, Output(as_json))


@app.command()
def show(context: typer.Context, name: Name, node: At = None, as_json: Json = False) -> None:
    """Show the storage in use, and the quota."""
    from node.command.access import quotas

    quotas.show(url_of(context, node), name, Output(as_json))


@app.command("list")
def list_(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """List the quotas of everything that you administer."""
    from node.command.access import quotas

    quotas.show_list(url_of(context, node), Output(as_json))
