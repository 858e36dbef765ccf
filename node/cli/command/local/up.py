"""``gitquorum up``: creates or starts the local cluster, with its broker and its first account.

The command is safe to run at any time. It starts only the missing parts, and never stops a process.
"""

import shutil
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import typer

from broker.topology import OPERATOR
from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import Access, From
from node.cli.command.output import Output
from node.cli.deploy.local import account, brokers, docker, grow, link, regions
from node.cli.deploy.local.home import FOLDER, Cluster, Home
from node.cli.deploy.local.init import NODES_MAX, PORT, check_numbers, init, port_offset
from node.cli.deploy.local.start import READY_TIMEOUT_S, check_ports, is_all_up, start_missing
from node.cli.deploy.observability.programs import for_prometheus
from node.cli.diagnose.selfcheck import selfcheck as run_selfcheck
from node.common.ports.errors import UnsupportedEnvironment
from node.common.text.shell import quoted
from node.common.text.wording import counted
from node.migrations.first_local_cluster import prepare_migration
from node.storage.environment import check_environment

FOUNDERS = 5
FOUNDERS_MAX = 15
"""If a cluster has more than ``FOUNDERS_MAX`` nodes, it starts with ``FOUNDERS`` nodes and then
grows. All founders vote on the first changes, so too many founders would overload a small
machine."""
OTHER_PORTS = "gitquorum up --base-port 3101"


@dataclass(frozen=True, slots=True)
class UpOptions:
    """The options from the command line. ``None`` means that an option was not given."""

    nodes: Annotated[
        int | None,
        typer.Option(
            description="Number of nodes. An existing cluster grows to this size. Default: 3."
        ),
    ] = None
    base_port: Annotated[
        int | None,
        typer.Option(metavar="PORT", description="Port of node-1 of a new cluster. Default: 3001."),
    ] = None
    broker: Annotated[
        str | None,
        typer.Option(
            envvar="GITQUORUM_BROKER",
            metavar="URL|auto|local|docker|direct",
            description=(
                "The message broker. local starts a private rabbitmq-server, docker starts one in "
                "a container, and direct uses none. auto takes the first of these that works. For "
                "your own broker, give amqp://user:password@host:port/vhost."
            ),
        ),
    ] = None
    image: Annotated[str, typer.Option(envvar="GITQUORUM_RABBITMQ_IMAGE", hidden=True)] = (
        docker.IMAGE
    )
    admin: Annotated[
        str | None,
        typer.Option(
            description="Name of your account on a new cluster. Default: your user name.",
            metavar="NAME",
        ),
    ] = None
    access: Access = "tokens"
    regions: Annotated[
        str | None,
        typer.Option(
            metavar="NAME[:NODES],…",
            description=(
                "Regions of a new cluster, such as us,eu or us:3,eu:1. The first is the home "
                "region. By default, it has 3 nodes and each other region has 2."
            ),
        ),
    ] = None
    delay: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", description="Round trip between the regions, such as 80ms. Default: 0."
        ),
    ] = None
    bandwidth: Annotated[
        str | None,
        typer.Option(
            metavar="RATE",
            description=(
                "Bandwidth between the regions, in each direction, such as 100Mbit. Default: "
                "unlimited."
            ),
        ),
    ] = None


def command(
    home: Home,
    options: Annotated[UpOptions, From(UpOptions)],
    output: Output,
    selfcheck: Annotated[
        bool, typer.Option("--selfcheck", description="Run gitquorum selfcheck afterwards.")
    ] = False,
) -> None:
    """Start the cluster, or the parts of it that are down.
    Returns when every node can accept writes."""
    result = up(home, options, output)
    if selfcheck:
        result["selfcheck"] = run_selfcheck(home, output)
    output.result(result, next_steps(result, _program(home)))


def up(
    home: Home, options: UpOptions, output: Output, ready_timeout_s: float = READY_TIMEOUT_S
) -> dict[str, Any]:
    """Starts the parts of the cluster that are not running. Returns the data for ``--json``.

    Raises:
        CommandError: for example, a port is in use (the error names the process) or a node did not
            start (it quotes the log).
    """
    wanted = brokers.check_wanted(options.broker) if options.broker is not None else None
    counts = regions.parse_regions(options.regions) if options.regions is not None else {}
    round_trip_ms = regions.parse_delay(options.delay) if options.delay is not None else None
    bits_per_s = (
        regions.parse_bandwidth(options.bandwidth) if options.bandwidth is not None else None
    )
    _check_regions(home, options, counts)
    try:
        check_environment()
    except UnsupportedEnvironment as error:
        raise CommandError(str(error)) from error

    with home.locked(make=True):
        fresh = not home.exists
        cluster = _find_or_make(home, options, counts, output)
        if cluster.regions:
            link.configure(home, round_trip_ms, bits_per_s)
        added = []
        if options.nodes and options.nodes > len(cluster.nodes):
            added = grow.new_nodes(home, cluster, options.nodes)
        check_ports(added)
        prepare_migration(cluster, output)

        started: list[str] = []
        if fresh or not is_all_up(home, cluster, wanted, options.image):
            cluster, started = start_missing(
                home, cluster, wanted, options.image, output, ready_timeout_s
            )
        # Do this before the added nodes slow the machine down.
        cluster = account.first(home, cluster, options.admin)
        if added:
            cluster = grow.prepare(home, cluster, added, options.image)
            cluster, more = start_missing(
                home, cluster, wanted, options.image, output, ready_timeout_s
            )
            started += [name for name in more if name not in started]
        for_prometheus(home, cluster)

    if not started:
        output.progress(
            f"already up: {counted(len(cluster.nodes), 'node')}, {cluster.broker.title}"
        )
    state = link.status(home, cluster)
    if state:
        output.progress(link.summary(state))
    result = _result(home, cluster, started)
    if state:
        result["link"] = state
    return result


def _result(home: Home, cluster: Cluster, started: list[str]) -> dict[str, Any]:
    return {
        "already_up": not started,
        "started": started,
        "broker": {
            "kind": cluster.broker.kind,
            "title": cluster.broker.title,
            "management_url": cluster.broker.management_url,
            "passwords": str(home.passwords) if cluster.broker.management_url else None,
        },
        "nodes": [{"id": node.id, "url": node.url, "log": str(node.log)} for node in cluster.nodes],
        "directory": str(home.folder),
        "account": cluster.account or None,
    }


def _check_regions(home: Home, options: UpOptions, counts: dict[str, int]) -> None:
    """Raises ``CommandError`` (USAGE) if the options contradict each other or the cluster."""
    present = counts
    if home.exists:
        present = dict(Counter(node.region for node in home.load().nodes if node.region))
    if counts and list(counts.items()) != list(present.items()):
        listed = ",".join(f"{region}:{count}" for region, count in present.items())
        has = f"the regions {listed}" if listed else "no regions"
        raise CommandError(
            f"the cluster in {home.folder} has {has}, "
            "and --regions cannot change that. Start it with: gitquorum up. "
            "To create a second cluster, add --directory FOLDER before up",
            Exit.USAGE,
        )
    if sum(counts.values()) > NODES_MAX:
        raise CommandError(
            f"--regions: a local cluster can have at most {NODES_MAX} nodes", Exit.USAGE
        )
    if not present and (options.delay or options.bandwidth):
        raise CommandError(
            "--delay and --bandwidth need a cluster with regions, such as --regions us,eu",
            Exit.USAGE,
        )
    if present and options.nodes not in (None, sum(present.values())):
        raise CommandError(
            "a cluster with regions cannot grow with --nodes; "
            "set its size with --regions us:3,eu:2",
            Exit.USAGE,
        )
    if present and options.broker:
        brokers.check_linkable(options.broker)


def _find_or_make(
    home: Home, options: UpOptions, counts: dict[str, int], output: Output
) -> Cluster:
    if not home.exists:
        nodes = sum(counts.values()) or (3 if options.nodes is None else options.nodes)
        base_port = PORT if options.base_port is None else options.base_port
        check_numbers(nodes, base_port)
        numbers = range(1, nodes + 1)
        planned = [
            home.local_node(f"node-{number}", base_port + port_offset(number)) for number in numbers
        ]
        check_ports(planned, OTHER_PORTS)

        founders = FOUNDERS if not counts and nodes > FOUNDERS_MAX else nodes
        cluster = init(
            home, nodes=founders, base_port=base_port, access=options.access, regions=counts
        )
        output.progress(
            f"made {home.folder}: {counted(founders, 'node')}, "
            f"ports {base_port} to {cluster.nodes[-1].port}"
        )
        if founders < nodes:
            output.progress(
                f"{nodes - founders} more nodes will join them, which can take several minutes"
            )
        return cluster

    cluster = home.load()
    fewer = options.nodes is not None and options.nodes < len(cluster.nodes)
    if fewer or options.base_port not in (None, cluster.nodes[0].port):
        raise CommandError(
            f"the cluster in {home.folder} has {counted(len(cluster.nodes), 'node')} with base "
            f"port {cluster.nodes[0].port}; its ports are fixed, and --nodes can only add nodes. "
            "Start it with: gitquorum up. To create a second cluster, add --directory FOLDER "
            "before up. To shrink it, use gitquorum node drain and gitquorum node remove",
            Exit.USAGE,
        )
    return cluster


def _program(home: Home) -> str:
    """Returns the program name as the user typed it, so that suggested commands work."""
    called = Path(sys.argv[0])
    program = "gitquorum"
    if called.name == "gitquorum" and shutil.which("gitquorum") != str(called):
        program = quoted(sys.argv[0])
    return (
        program if home.folder == Path(FOLDER).absolute() else f"{program} -C {quoted(home.folder)}"
    )


def next_steps(result: dict[str, Any], program: str) -> str:
    """Commands for a new user to try next."""
    urls = [node["url"] for node in result["nodes"]]
    last = result["nodes"][-1]["id"]
    lines = [
        "Next steps (any node accepts any request):",
        f"  {program} repo create alice/project",
        f"  git clone {urls[0]}/alice/project.git",
    ]
    if result["account"]:
        lines.append(f"  {program} key add FILE.pub  # for git over SSH")
    lines += [
        f"  {program} open              # the web UI, in your browser",
        f"  {program} status            # nodes, broker, and versions of repositories",
    ]
    if len(result["nodes"]) >= 3:
        lines.append(
            f"  {program} kill {last}       # pushes continue without it; restart it with: "
            f"{program} start {last}"
        )
    if "link" in result:
        lines.append(
            f"  {program} link cut          # separate the regions; undo it with: "
            f"{program} link restore"
        )
    lines += [
        f"  {program} down              # stop everything; keeps the repositories",
        f"  {urls[0]}/openapi.json        the REST API",
    ]
    management = result["broker"]["management_url"]
    if management:
        lines.append(
            f"  {management}        RabbitMQ; user {OPERATOR}, "
            f"password in {result['broker']['passwords']}"
        )
    if name := result["account"]:
        lines.append(
            f'your admin account is {name}; to sign in from this shell: eval "$({program} env)"'
        )
    return "\n".join(lines)
