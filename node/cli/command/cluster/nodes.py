"""``gitquorum node``: shows and changes the list of nodes."""

import time
from contextlib import suppress
from typing import Annotated, Literal
from urllib.parse import urlsplit

import typer
from rich.console import Group
from rich.filesize import decimal

from node.cli.client.connection.urls import node_url
from node.cli.client.errors import CommandError, Exit
from node.cli.client.nodes import (
    POLL_S,
    add,
    call,
    joined,
    moving,
    resolve,
    set_placement,
    survey,
    update,
    wait_active,
    watch,
)
from node.cli.client.rest import PROBE_S, NodeSilent, first_alive, request
from node.cli.command.options import At, Confirm, From, NodeName, NodeUrl, home_of, url_of
from node.cli.command.output import Output, table
from node.cli.command.previews import DryRun, review, show_dry_run
from node.common.answers.members import ListedNode, ListedNodes, NodeInvitation
from node.common.platform.installation import helm_release
from node.common.text.wording import counted
from node.records.access.removals import Removal

POD_START_S = 300.0

URL = "The address at which the other nodes reach it."
ZONE = "Its failure domain, such as a rack. The copies of a repository are spread over zones."
REGION = "Its site, such as eu. Outside the home region, nodes keep read replicas."
WEIGHT = "Its share of the repositories, relative to other nodes."
NewRegion = Annotated[
    bool,
    typer.Option(
        "--new-region",
        description=(
            "Confirm that --region names a new region. This is needed if the cluster already "
            "has several."
        ),
    ),
]
Watch = Annotated[
    bool, typer.Option("--watch", description="Show progress until the repositories have moved.")
]


def _other_node(context: typer.Context, name: NodeName, node: At) -> str:
    """Returns the URL to contact, preferring any node other than the one being changed."""
    home = home_of(context)
    if node is not None or not (home.exists or home.config.is_file()):
        return url_of(context, node)
    nodes = sorted(home.load().nodes, key=lambda each: each.id in (name, f"node-{name}"))
    return first_alive((each.url for each in nodes), local=home.exists)


OtherNodeUrl = Annotated[str, From(_other_node)]


def show_list(url: NodeUrl, output: Output, watching: Watch = False) -> None:
    """Show the nodes, what they store, and what is moving."""
    show(watch(url, output) if watching else survey(url), output)


def add_node(
    at: NodeUrl,
    output: Output,
    name: Annotated[str, typer.Argument(description="Id of the new node, such as node-4.")],
    url: Annotated[str, typer.Option(description=URL)],
    region: Annotated[str, typer.Option(description=REGION)] = "",
    new_region: NewRegion = False,
    zone: Annotated[str, typer.Option(description=ZONE)] = "",
    weight: Annotated[float, typer.Option(description=WEIGHT)] = 1.0,
    key: Annotated[
        str | None,
        typer.Option(
            description="Public key of a node that is already running. Needs no invitation."
        ),
    ] = None,
) -> None:
    """Print an invitation for a new machine.
    To grow a local cluster, use: gitquorum up --nodes N."""
    body = {
        "node_id": name,
        "url": url,
        "region": region,
        "new_region": new_region,
        "zone": zone,
        "weight": weight,
    }
    if key is None:
        made = call(at, "POST", "/-/invitations", f"cannot add {name}", NodeInvitation, body)
        output.progress(
            f"Run this as root on the new machine before {made['expires_at']}. Keep it secret: "
            "it grants full access."
        )
        output.result(made, f"gitquorum setup --join {made['invitation']}")
    else:
        _await_pod(at, url, output)
        add(at, {**body, "public_key": key})
        show(wait_active(at, [name], output), output)


def _await_pod(at: str, url: str, output: Output) -> None:
    """Helm returns before a new pod runs, and DNS learns of it later still.
    If it never answers, the cluster says why."""
    if all(helm_release(urlsplit(each).hostname or "") for each in (at, node_url(url))):
        give_up_at = time.monotonic() + POD_START_S
        with output.waiting(f"waiting for {url} to start …"):
            while time.monotonic() < give_up_at:
                # The cluster's CA is trusted only for members, and this request has no credential.
                with suppress(NodeSilent):
                    request(url, "GET", "/livez", timeout_s=PROBE_S, unknown=True, verify=False)
                    return
                time.sleep(2 * POLL_S)


def drain(
    url: OtherNodeUrl,
    name: NodeName,
    output: Output,
    stop: Annotated[
        bool, typer.Option("--stop", description="Stop draining, and make the node active again.")
    ] = False,
    watching: Watch = False,
) -> None:
    """Move all repositories off a node, even if it is down.
    A running node keeps serving clients during the move."""
    name = resolve(url, name)
    listed = update(url, name, {"draining": not stop})
    if not stop:
        warn_of_small_region(listed, name, output)
    show(watch(url, output) if watching else listed, output)
    if not stop:
        if watching:
            output.progress(f"next: gitquorum node remove {name}")
        else:
            output.progress("follow it with: gitquorum node list --watch")


def update_node(
    context: typer.Context,
    name: NodeName,
    output: Output,
    url: Annotated[
        str | None, typer.Option(description=f"{URL} It must already answer there.")
    ] = None,
    region: Annotated[str | None, typer.Option(description=REGION)] = None,
    new_region: NewRegion = False,
    zone: Annotated[str | None, typer.Option(description=ZONE)] = None,
    weight: Annotated[float | None, typer.Option(description=WEIGHT)] = None,
    key: Annotated[
        str | None,
        typer.Option(
            description="The public key that the node now uses. Its other keys are retired."
        ),
    ] = None,
    node: At = None,
) -> None:
    """Change a node's address, region, zone, weight or key. The other nodes need no restart."""
    body = {"url": url, "region": region, "zone": zone, "weight": weight, "public_key": key}
    if all(value is None for value in body.values()):
        raise CommandError(
            "nothing to change: specify --url, --region, --zone, --weight or --key", Exit.USAGE
        )
    at = _other_node(context, name, node)
    listed = update(at, resolve(at, name), body | {"new_region": new_region})
    show(listed, output)


def set_replicas(
    url: NodeUrl,
    number: Annotated[
        str,
        typer.Argument(
            metavar="N|all",
            description="The number of replicas. Three survive one failure, and five survive two.",
        ),
    ],
    output: Output,
    confirm: Confirm,
    dry_run: DryRun = False,
) -> None:
    """Set how many nodes store each repository."""
    if number != "all" and not (number.isdecimal() and int(number) > 0):
        raise CommandError("the number of replicas must be a positive number, or all", Exit.USAGE)
    replicas: int | Literal["all"] = "all" if number == "all" else int(number)

    listed = survey(url)
    before = _copies(listed)
    after = _copies(listed | {"replicas": replicas})
    if after < before:
        failures = counted((after - 1) // 2, "failed node")
        output.warning(
            f"With {counted(after, 'replica')} instead of {before}, "
            f"a repository survives {failures}."
        )

    surplus = counted(max(0, before - after), "copy", "copies")
    statement = f"This deletes {surplus} of each repository, and keeps {after}."
    if dry_run:
        show_dry_run({"replicas_before": before, "replicas": after}, [statement], output)
        return
    if after < before:
        output.progress(statement)
        confirm("Delete the other copies?")
    listed = set_placement(url, {"replicas": replicas})
    show(listed, output)


def set_read_replicas(
    url: NodeUrl,
    number: Annotated[
        int,
        typer.Argument(
            metavar="N",
            ge=0,
            description="The number of copies. With 0, all reads go to the home region.",
        ),
    ],
    output: Output,
    confirm: Confirm,
) -> None:
    """Set how many copies of a repository are kept in each region other than the home region."""
    listed = survey(url)
    if number < listed["read_replicas"] and len(_regions(listed)) > 1:
        surplus = counted(listed["read_replicas"] - number, "copy", "copies")
        text = f"delete up to {surplus} of each repository in each region outside its home"
        review([Removal(text)], output, confirm)
    listed = set_placement(url, {"read_replicas": number})
    show(listed, output)


def set_home(
    url: NodeUrl,
    region: Annotated[
        str,
        typer.Argument(
            description="The new home region. If the cluster has only one region, this renames it."
        ),
    ],
    output: Output,
    confirm: Confirm,
) -> None:
    """Name the home region, or move the voters to another region."""
    listed = survey(url)
    before = listed["home"]
    moves = region != listed["home"] and region in _regions(listed)
    if moves:
        confirm(f"Move the voters of all repositories from {before} to {region}?")
    listed = set_placement(url, {"home": region})
    if moves:
        output.progress(f"the home moves from {before} to {region}")
    elif region != before:
        output.progress(f"the home region is now called {region}")
    show(listed, output)


def warn_of_small_region(listed: ListedNodes, drained: str, output: Output) -> None:
    """Warns if a drain leaves a region with fewer nodes than replicas.
    In the home region, such a drain is refused."""
    region = next(each["region"] for each in listed["nodes"] if each["node_id"] == drained)
    members = [each for each in listed["nodes"] if each["region"] == region]
    left = len([each for each in members if each["state"] == "active"])
    is_small = region != listed["home"] and 0 < left < _copies(listed)
    if is_small and any(each["repositories"] for each in members):
        output.warning(
            f"Repositories and outposts that {region} votes on will have only "
            f"{counted(left, 'voter')}."
        )


def show(listed: ListedNodes, output: Output) -> None:
    places: tuple[Literal["region", "zone"], ...] = (
        ("region", "zone") if len(_regions(listed)) > 1 else ("zone",)
    )
    rows = [
        [
            each["node_id"],
            each["url"],
            *(each[field] for field in places),
            f"{each['weight']:g}",
            each["state"],
            _stored(each),
            each["free_bytes"] and decimal(each["free_bytes"]),
            moving(each),
        ]
        for each in listed["nodes"]
    ]

    notes = [f"replicas: {listed['replicas']}"]
    if listed["replicas"] == "all" and _copies(listed) > 3:
        notes[0] += " (every node stores everything; to spread the load: gitquorum node replicas 3)"
    if "region" in places:
        notes.append(
            f"home region: {listed['home']}; read replicas in each other region: "
            f"{listed['read_replicas']}"
        )
    if listed["under_replicated"]:
        notes.append(f"repositories with too few copies: {listed['under_replicated']:,}")
    notes += [
        f"{each['node_id']}: {each['problem']}" for each in listed["nodes"] if each["problem"]
    ]
    notes += [f"{name}: invited" for name in listed["invited"]]
    columns = ("node", "url", *places, "weight", "state", "repositories", "free", "moving")
    output.result(listed, Group(table(columns, rows), "", *notes))


def _stored(node: ListedNode) -> object:
    if not node["read_replicas"]:
        return node["repositories"]
    behind = f"{node['behind_s']:,.0f} s behind" if node["behind_s"] else ""
    voted_on = f"{node['repositories']:,}" if node["repositories"] else ""
    return joined(voted_on, counted(node["read_replicas"], "read replica"), behind)


def _regions(listed: ListedNodes) -> set[str]:
    return {each["region"] for each in listed["nodes"]}


def _copies(listed: ListedNodes) -> int:
    regions = (each["region"] for each in listed["nodes"] if each["state"] == "active")
    active = sum(region == listed["home"] for region in regions)
    return active if listed["replicas"] == "all" else min(active, listed["replicas"])
