"""``gitquorum link``: cuts, restores and shows the link between the regions of a local cluster."""

from dataclasses import dataclass
from itertools import permutations
from typing import Annotated, Any

import typer
from rich.console import Group
from rich.filesize import decimal

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import From
from node.cli.command.output import Output, table
from node.cli.deploy.local.home import Cluster, Home
from node.cli.deploy.local.link import cut_or_restore, summary, with_traffic
from node.cli.deploy.local.link_files import direction_name

Region = Annotated[
    str | None,
    typer.Argument(description="Only the links of this region. Default: all.", metavar="REGION"),
]
Source = Annotated[
    str | None, typer.Option("--from", metavar="REGION", description="Only what this region sends.")
]
Destination = Annotated[
    str | None,
    typer.Option("--to", metavar="REGION", description="Only what this region receives."),
]


@dataclass(frozen=True, slots=True)
class Selection:
    """Selects the directions that a command applies to. ``None`` matches every region."""

    region: Region = None
    source: Source = None
    destination: Destination = None


def cut(home: Home, selection: Annotated[Selection, From(Selection)], output: Output) -> None:
    """Cut the link silently: nothing arrives, and no connection is reset."""
    output.result(set_cut(home, selection, output, cut=True))


def restore(home: Home, selection: Annotated[Selection, From(Selection)], output: Output) -> None:
    """Restore the link."""
    output.result(set_cut(home, selection, output, cut=False))


def set_cut(home: Home, selection: Selection, output: Output, *, cut: bool) -> dict[str, Any]:
    """Cuts or restores the selected directions, and returns the link's state.
    Raises ``CommandError``."""
    with home.locked():
        cluster = _with_regions(home)
        chosen = _directions(cluster, selection)
        state = cut_or_restore(home, cluster, chosen, cut=cut)
    output.progress(f"link {'cut' if cut else 'restored'}: {', '.join(chosen)}")
    return state


def show(home: Home, output: Output) -> None:
    """Show the link's delay and bandwidth, and the state and traffic of each direction."""
    with home.locked():
        state = with_traffic(home, _with_regions(home))
    rows = [
        (each["from"], each["to"], each["state"], decimal(each["delivered_bytes"]))
        for each in state["directions"]
    ]
    output.result(
        state, Group(summary(state), "", table(("from", "to", "state", "delivered"), rows))
    )


def _with_regions(home: Home) -> Cluster:
    cluster = home.load()
    if not cluster.regions:
        raise CommandError(
            "this cluster has no link between regions; create a cluster with regions: "
            "gitquorum -C FOLDER up --regions us,eu",
            Exit.USAGE,
        )
    return cluster


def _directions(cluster: Cluster, selection: Selection) -> list[str]:
    for name in (selection.region, selection.source, selection.destination):
        if name is not None and name not in cluster.regions:
            raise CommandError(
                f"no region {name!r}; the regions are: {', '.join(cluster.regions)}", Exit.NOT_FOUND
            )
    if selection.region and (selection.source or selection.destination):
        raise CommandError(
            "specify a region (two directions) or --from and --to (one direction), but not both",
            Exit.USAGE,
        )
    if selection.source and selection.source == selection.destination:
        raise CommandError("--from and --to must not be the same region", Exit.USAGE)
    return [
        direction_name(a, b)
        for a, b in permutations(cluster.regions, 2)
        if selection.region in (None, a, b)
        and selection.source in (None, a)
        and selection.destination in (None, b)
    ]
