"""``gitquorum link …``"""

from typing import Annotated

import typer

from node.command.line.options import Json, commands, home_of
from node.command.output import Output

app = commands("Cut and restore the link between the regions of a local cluster (up --regions).")

Region = Annotated[str | None, typer.Argument(help="Only the links of this region. Default: all.", metavar="[REGION]")]
Source = Annotated[str | None, typer.Option("--from", metavar="REGION", help="Only what this region sends.")]
Destination = Annotated[str | None, typer.Option("--to", metavar="REGION", help="Only what this region receives.")]


@app.command()
def cut(
    context: typer.Context, region: Region = None, source: Source = None, to: Destination = None, as_json: Json = False
) -> None:
    """Cut the link silently: nothing arrives, and no connection is reset."""
    from node.command.local.link import Selection, set_cut

    output = Output(as_json)
    output.result(set_cut(home_of(context), Selection(region, source, to), output, cut=True))


@app.command()
def restore(
    context: typer.Context, region: Region = None, source: Source = None, to: Destination = None, as_json: Json = False
) -> None:
    """Restore the link."""
    from node.command.local.link import Selection, set_cut

    output = Output(as_json)
    output.result(set_cut(home_of(context), Selection(region, source, to), output, cut=False))


@app.command()
def show(context: typer.Context, as_json: Json = False) -> None:
    """Show the link's delay and bandwidth, and the state and traffic of each direction."""
    from node.command.local import link

    link.show(home_of(context), Output(as_json))
