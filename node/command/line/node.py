"""``gitquorum node …``"""

import sys
from pathlib import Path
from typing import Annotated

import typer

from node.command.client import first_alive
from node.command.line.options import At, Json, NodeName, Yes, commands, confirm_on_terminal, home_of, url_of
from node.command.output import CommandError, Exit, Output

app = commands("Add, drain and remove nodes. Changes need a node's private key, so run them on a node's machine.")

URL = "The address at which the other nodes reach it."
ZONE = "Its failure domain, such as a rack. The copies of a repository are spread over zones."
REGION = "Its site, such as eu. Outside the home region, nodes keep read replicas."
WEIGHT = "Its share of the repositories, relative to other nodes."
NewRegion = Annotated[bool, typer.Option("--new-region", help="Confirm an unknown region, in a cluster that has several.")]
Watch = Annotated[bool, typer.Option("--watch", help="Show progress until the repositories have moved.")]


@app.command("list")
def list_(context: typer.Context, watch: Watch = False, node: At = None, as_json: Json = False) -> None:
    """Show the nodes, what they store, and what is moving."""
    from node.command.cluster import nodes

    url, output = url_of(context, node), Output(as_json)
    nodes.show(nodes.watch(url, output) if watch else nodes.survey(url), output)


@app.command()
def add(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Id of the new node, such as node-4.")],
    url: Annotated[str, typer.Option(help=URL)],
    region: Annotated[str, typer.Option(help=REGION)] = "",
    new_region: NewRegion = False,
    zone: Annotated[str, typer.Option(help=ZONE)] = "",
    weight: Annotated[float, typer.Option(help=WEIGHT)] = 1.0,
    key: Annotated[str | None, typer.Option(help="Public key of a node that is already running. Needs no invitation.")] = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Print an invitation for a new machine. To grow a local cluster, use: gitquorum up --nodes N."""
    from node.command.cluster import nodes

    at, output = url_of(context, node), Output(as_json)
    body = {"node_id": name, "url": url, "region": region, "new_region": new_region, "zone": zone, "weight": weight}
    if key is None:
        nodes.invite(at, body, output)
    else:
        nodes.add(at, {**body, "public_key": key})
        nodes.show(nodes.wait_active(at, [name], output), output)


@app.command()
def join(
    invitation: Annotated[str, typer.Argument(help="What node add printed, or - to read it from stdin.")],
    folder: Annotated[Path, typer.Option(help="Where to keep the node's key, settings and data.")] = Path("/srv/gitquorum"),
    serve: Annotated[bool, typer.Option("--serve", help="Then run the node in the foreground.")] = False,
    as_json: Json = False,
) -> None:
    """On a new machine: make a private key, and fetch the cluster's settings and shared keys."""
    from node.command.deploy import join as joining

    joining.join(sys.stdin.readline(4096) if invitation == "-" else invitation, folder.absolute(), Output(as_json), serve=serve)


@app.command()
def drain(
    context: typer.Context,
    name: NodeName,
    stop: Annotated[bool, typer.Option("--stop", help="Make the node active again.")] = False,
    watch: Watch = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Move all repositories off a node, which may be down. It keeps serving clients meanwhile."""
    from node.command.cluster import nodes

    url, output = _url_besides(context, node, name), Output(as_json)
    name = nodes.resolve(url, name)
    listed = nodes.update(url, name, {"draining": not stop})
    if not stop:
        nodes.warn_of_small_region(listed, name, output)
    nodes.show(nodes.watch(url, output) if watch else listed, output)
    if not stop:
        output.progress(f"next: gitquorum node remove {name}" if watch else "follow it with: gitquorum node list --watch")


@app.command()
def remove(context: typer.Context, name: NodeName, yes: Yes = False, node: At = None, as_json: Json = False) -> None:
    """Permanently remove a node that is drained or gone, or revoke an invitation."""
    from node.command.cluster import nodes
    from node.command.local.grow import forget
    from node.command.rotation.exposure import after_removal

    url, output, home = _url_besides(context, node, name), Output(as_json), home_of(context)
    name = nodes.resolve(url, name)
    confirm_on_terminal(f"A removed node cannot return under its name or key. Remove {name}?", yes=yes)
    only_invited = name in nodes.survey(url)["invited"]
    listed = nodes.remove(url, name)
    output.progress(f"{name} is removed")
    if home.exists and home.has_node(url):
        forget(home, name, output)
    nodes.show(listed, output)
    if not only_invited:
        output.warning(after_removal(name, tls=url.startswith("https:")))


@app.command()
def replace(
    context: typer.Context,
    names: Annotated[list[str], typer.Argument(help="Ids (node-2) or numbers (2) of the lost nodes.", metavar="NODE…")],
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """In a local cluster: start nodes whose folders are lost again, with new keys and no data. Needs no majority."""
    from node.command.local.replace import replace_nodes

    output = Output(as_json)
    confirm_on_terminal("The old keys stop working, and the other nodes restart. Continue?", yes=yes)
    output.result(replace_nodes(home_of(context), names, output))


@app.command()
def update(
    context: typer.Context,
    name: NodeName,
    url: Annotated[str | None, typer.Option(help=f"{URL} It must already answer there.")] = None,
    region: Annotated[str | None, typer.Option(help=REGION)] = None,
    new_region: NewRegion = False,
    zone: Annotated[str | None, typer.Option(help=ZONE)] = None,
    weight: Annotated[float | None, typer.Option(help=WEIGHT)] = None,
    key: Annotated[str | None, typer.Option(help="The public key that it now runs with. Retires its other keys.")] = None,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Change a node's address, region, zone, weight or key. The other nodes need no restart."""
    from node.command.cluster import nodes

    body = {"url": url, "region": region, "zone": zone, "weight": weight, "public_key": key}
    if all(value is None for value in body.values()):
        raise CommandError("nothing to change: give --url, --region, --zone, --weight or --key", Exit.USAGE)
    at = _url_besides(context, node, name)
    nodes.show(nodes.update(at, nodes.resolve(at, name), body | {"new_region": new_region}), Output(as_json))


@app.command()
def replicas(
    context: typer.Context,
    number: Annotated[str, typer.Argument(metavar="N|all", help="Three replicas survive one failure, and five survive two.")],
    yes: Yes = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Set how many nodes store each repository."""
    from node.command.cluster import nodes

    nodes.set_replicas(url_of(context, node), number, Output(as_json), lambda question: confirm_on_terminal(question, yes=yes))


@app.command()
def read_replicas(
    context: typer.Context,
    number: Annotated[int, typer.Argument(metavar="N", min=0, help="With 0, all reads go to the home region.")],
    node: At = None,
    as_json: Json = False,
) -> None:
    """Set how many nodes of each other region keep a copy of a repository."""
    from node.command.cluster import nodes

    nodes.show(nodes.set_placement(url_of(context, node), {"read_replicas": number}), Output(as_json))


@app.command()
def home(
    context: typer.Context,
    region: Annotated[str, typer.Argument(help="The new home region. With only one region, its new name.")],
    yes: Yes = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Name the home region, or move the voters to another region."""
    from node.command.cluster import nodes

    nodes.set_home(url_of(context, node), region, Output(as_json), lambda question: confirm_on_terminal(question, yes=yes))


@app.command()
def reset(
    context: typer.Context,
    names: Annotated[list[str], typer.Argument(metavar="NODE...", help="Nodes whose files are on this machine.")],
    join: Annotated[str, typer.Option(metavar="ID", help="Rejoin only the cluster with this ID.")] = "",
    found: Annotated[bool, typer.Option("--found", help="Found a new, empty cluster. Reset all nodes this way.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Apply the changes instead of only showing them.")] = False,
    as_json: Json = False,
) -> None:
    """Move a node's data aside, so that it rejoins the cluster of the other nodes."""
    from node.command.local import reset as resetting

    resetting.reset(home_of(context), names, Output(as_json), found=found, join=join, yes=yes)


def _url_besides(context: typer.Context, node: str | None, name: str) -> str:
    """Prefers a node other than the one that the command is about."""
    home = home_of(context)
    if node is not None or not (home.exists or home.config.is_file()):
        return url_of(context, node)
    places = sorted(home.load().nodes, key=lambda each: each.id in (name, f"node-{name}"))
    return first_alive((each.url for each in places), local=home.exists)
