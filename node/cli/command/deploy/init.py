"""``gitquorum init``: checks the options, and writes the files for a local cluster, Compose, Helm
or several machines."""

from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.command.local.down import confirm_purge
from node.cli.command.options import Access, Consent, From
from node.cli.command.output import Output
from node.cli.deploy.compose import ComposeOptions, init_compose
from node.cli.deploy.earlier_folders import ignore_earlier_folders
from node.cli.deploy.helm import init_helm
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init as init_local
from node.cli.deploy.machine_node import BesideService, MachineNode, as_owner_of
from node.cli.deploy.machines import init_machines
from node.cli.deploy.observability.programs import init_observability
from node.cli.deploy.observability.receiver import Receiver, receiver_of
from node.common.text.wording import counted


@dataclass(frozen=True, slots=True)
class InitOptions:
    nodes: Annotated[int, typer.Option(description="Number of nodes.")] = 3
    base_port: Annotated[
        int,
        typer.Option(
            metavar="PORT", description="Port of node-1. The other nodes use the next ports."
        ),
    ] = 3001
    cluster: Annotated[
        str,
        typer.Option(
            metavar="NAME", description="Name of the cluster. It is part of every signature."
        ),
    ] = "gitquorum"
    force: Annotated[
        bool,
        typer.Option(
            "--force", description="Replace an existing cluster and delete its repositories."
        ),
    ] = False
    compose: Annotated[
        bool,
        typer.Option(
            "--compose",
            description=(
                "Write .env, keys and passwords for compose.yaml instead. Overwrites nothing."
            ),
        ),
    ] = False
    broker_cluster: Annotated[
        bool,
        typer.Option(
            "--broker-cluster",
            description="With --compose: use three RabbitMQ brokers with quorum queues.",
        ),
    ] = False
    management_port: Annotated[
        int,
        typer.Option(
            metavar="PORT", description="With --compose: port of RabbitMQ's management UI."
        ),
    ] = 15672
    url: Annotated[
        list[str] | None,
        typer.Option(
            description=(
                "For a cluster on several machines: a machine's https:// URL. Give it once for "
                "each machine. The command makes a folder for each."
            )
        ),
    ] = None
    helm: Annotated[
        str | None,
        typer.Option(
            metavar="NAMESPACE/RELEASE",
            description=(
                "Write keys and values for the Helm chart. --url is then the address that clients "
                "use."
            ),
        ),
    ] = None
    removed: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NODE",
            description=(
                "With --helm: a node that you have removed. Its pod gets a new node name and key."
            ),
        ),
    ] = None
    observability: Annotated[
        bool,
        typer.Option(
            "--observability",
            description=(
                "Configure Prometheus, Alertmanager and Grafana. Use it with --compose, or for an "
                "existing cluster."
            ),
        ),
    ] = False
    alert_to: Annotated[
        str | None,
        typer.Option(
            metavar="URL|ADDRESS",
            description="With --observability: the webhook or e-mail address for alerts.",
        ),
    ] = None
    smtp: Annotated[
        str | None,
        typer.Option(
            metavar="[USER@]HOST:PORT",
            description=(
                "The mail server for --alert-to. A password is read from GITQUORUM_SMTP_PASSWORD."
            ),
        ),
    ] = None
    smtp_password: Annotated[
        str | None, typer.Option(envvar="GITQUORUM_SMTP_PASSWORD", hidden=True)
    ] = None
    base_image: Annotated[str | None, typer.Option(envvar="BASE_IMAGE", hidden=True)] = None
    rabbitmq_image: Annotated[str | None, typer.Option(envvar="RABBITMQ_IMAGE", hidden=True)] = None
    access: Access = "tokens"


def init(
    context: typer.Context,
    home: Home,
    output: Output,
    consent: Consent,
    given: Annotated[InitOptions, From(InitOptions)],
) -> None:
    """Create keys, configurations and data directories for a local cluster. Starts nothing."""
    made: object
    receiver = receiver_of(given.alert_to, given.smtp, given.smtp_password)
    if receiver and not given.observability:
        raise CommandError("--alert-to needs --observability", Exit.USAGE)
    if given.removed and given.helm is None:
        raise CommandError("--removed needs --helm", Exit.USAGE)
    ignore_earlier_folders(Path.cwd())
    if given.helm is not None:
        if given.compose or given.force or given.observability or given.broker_cluster:
            raise CommandError(
                "--helm takes only --nodes, --url, --cluster and --removed", Exit.USAGE
            )
        made = init_helm(
            Path.cwd(),
            target=given.helm,
            pods=given.nodes,
            urls=given.url or [],
            cluster=given.cluster,
            reporter=output,
            removed=given.removed or [],
        )
    elif given.compose:
        made = init_compose(Path.cwd(), _compose_options(context, given, receiver), output)
    elif given.broker_cluster:
        raise CommandError("--broker-cluster needs --compose", Exit.USAGE)
    elif given.observability:
        if (
            given.url
            or given.force
            or (given.nodes, given.base_port, given.cluster) != (3, 3001, "gitquorum")
        ):
            raise CommandError(
                "make the cluster first, then run: gitquorum init --observability", Exit.USAGE
            )
        if isinstance(home, BesideService) and not home.exists:
            home = MachineNode()
        with as_owner_of(home.folder) if isinstance(home, MachineNode) else nullcontext():
            if home.config.is_file():
                home.keep_out_of_git()
            made = init_observability(home, receiver, output)
    elif given.url:
        made = init_machines(Path.cwd(), given.url, given.cluster, output)
    else:
        if given.force:
            confirm_purge(home, output, consent)
        made = _init_local(home, given, output)
    output.result(made)


def _compose_options(
    context: typer.Context, given: InitOptions, receiver: Receiver | None
) -> ComposeOptions:
    if given.force:
        raise CommandError(
            "--force cannot be used with --compose, which never overwrites files", Exit.USAGE
        )
    # Ignore GITQUORUM_HOME: that variable points to a local cluster, not to the folder of
    # compose.yaml.
    source = context.parent and context.parent.get_parameter_source("directory")
    if source and source.name == "COMMANDLINE":
        raise CommandError("--compose writes to the current folder: omit --directory", Exit.USAGE)
    named = {"BASE_IMAGE": given.base_image, "RABBITMQ_IMAGE": given.rabbitmq_image}
    images = {name: image for name, image in named.items() if image}
    return ComposeOptions(
        nodes=given.nodes,
        base_port=given.base_port,
        management_port=given.management_port,
        name=given.cluster,
        broker_cluster=given.broker_cluster,
        images=images,
        access=given.access,
        observability=given.observability,
        receiver=receiver,
    )


def _init_local(home: Home, given: InitOptions, output: Output) -> dict[str, Any]:
    with home.locked(make=True):
        made = init_local(
            home,
            nodes=given.nodes,
            base_port=given.base_port,
            name=given.cluster,
            force=given.force,
            access=given.access,
        )
    output.progress(
        f"made {home.folder}: {counted(given.nodes, 'node')}; start the cluster with: gitquorum up"
    )
    return {
        "directory": str(home.folder),
        "nodes": [{"id": n.id, "url": n.url, "config": str(n.config)} for n in made.nodes],
    }
