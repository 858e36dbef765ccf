"""``gitquorum init``: checks the options, and writes the files for a local cluster, Compose, Helm or several machines."""

from pathlib import Path
from typing import Annotated

import typer

from node.command.deploy.compose import ComposeOptions, init_compose
from node.command.deploy.helm import init_helm
from node.command.deploy.machines import init_machines
from node.command.local.down import purge_question
from node.command.local.home import Home
from node.command.local.init import init as init_local
from node.command.observability.programs import init_observability
from node.command.observability.receiver import receiver_of
from node.command.options import Access, Confirm
from node.command.output import CommandError, Exit, Output


def init(
    context: typer.Context,
    home: Home,
    output: Output,
    confirm: Confirm,
    nodes: Annotated[int, typer.Option(help="Number of nodes.")] = 3,
    base_port: Annotated[int, typer.Option(help="Port of node-1. The other nodes use the next ports.")] = 3001,
    cluster: Annotated[str, typer.Option(help="Name of the cluster. It is part of every signature.")] = "gitquorum",
    force: Annotated[
        bool, typer.Option("--force", help="Replace an existing cluster and [bold]delete its repositories[/].")
    ] = False,
    compose: Annotated[
        bool, typer.Option("--compose", help="Write .env, keys and passwords for compose.yaml instead. Overwrites nothing.")
    ] = False,
    broker_cluster: Annotated[
        bool, typer.Option("--broker-cluster", help="With --compose: use three RabbitMQ brokers with quorum queues.")
    ] = False,
    management_port: Annotated[int, typer.Option(help="With --compose: port of RabbitMQ's management UI.")] = 15672,
    url: Annotated[
        list[str] | None,
        typer.Option(
            help="For a cluster on several machines: the https:// URL of one. Repeat it for each. Makes a folder for each."
        ),
    ] = None,
    helm: Annotated[
        str | None,
        typer.Option(metavar="NAMESPACE/RELEASE", help="Write keys and values for the Helm chart. --url is then for clients."),
    ] = None,
    removed: Annotated[
        list[str] | None,
        typer.Option(metavar="NODE", help="With --helm: a node that you have removed. Its pod gets a new node name and key."),
    ] = None,
    observability: Annotated[
        bool,
        typer.Option(
            "--observability",
            help="Configure Prometheus, Alertmanager and Grafana: with --compose, or for an existing cluster.",
        ),
    ] = False,
    alert_to: Annotated[
        str | None, typer.Option(metavar="URL|ADDRESS", help="With --observability: the webhook or e-mail address for alerts.")
    ] = None,
    smtp: Annotated[
        str | None,
        typer.Option(
            metavar="[USER@]HOST:PORT", help="The mail server for --alert-to. A password is read from GITQUORUM_SMTP_PASSWORD."
        ),
    ] = None,
    smtp_password: Annotated[str | None, typer.Option(envvar="GITQUORUM_SMTP_PASSWORD", hidden=True)] = None,
    base_image: Annotated[str | None, typer.Option(envvar="BASE_IMAGE", hidden=True)] = None,
    rabbitmq_image: Annotated[str | None, typer.Option(envvar="RABBITMQ_IMAGE", hidden=True)] = None,
    access: Access = "tokens",
) -> None:
    """Create keys, configurations and data directories for a local cluster. Starts nothing."""
    receiver = receiver_of(alert_to, smtp, smtp_password)
    if receiver and not observability:
        raise CommandError("--alert-to needs --observability", Exit.USAGE)
    if removed and helm is None:
        raise CommandError("--removed needs --helm", Exit.USAGE)
    if helm is not None:
        if compose or force or observability or broker_cluster:
            raise CommandError("--helm takes only --nodes, --url, --cluster and --removed", Exit.USAGE)
        output.result(init_helm(Path.cwd(), helm, nodes, url or [], cluster, output, removed or []))
        return
    if compose:
        if force:
            raise CommandError("--force cannot be used with --compose, which never overwrites files", Exit.USAGE)
        # Ignore GITQUORUM_HOME: that variable points to a local cluster, not to the folder of compose.yaml.
        source = context.parent and context.parent.get_parameter_source("directory")
        if source and source.name == "COMMANDLINE":
            raise CommandError("--compose writes to the current folder: omit --directory", Exit.USAGE)
        images = {"BASE_IMAGE": base_image, "RABBITMQ_IMAGE": rabbitmq_image}
        given = {name: image for name, image in images.items() if image}
        options = ComposeOptions(
            nodes, base_port, management_port, cluster, broker_cluster, given, access, observability, receiver
        )
        output.result(init_compose(Path.cwd(), options, output))
        return
    if broker_cluster:
        raise CommandError("--broker-cluster needs --compose", Exit.USAGE)
    if observability:
        if url or force or (nodes, base_port, cluster) != (3, 3001, "gitquorum"):
            raise CommandError("make the cluster first, then run: gitquorum init --observability", Exit.USAGE)
        output.result(init_observability(home, receiver, output))
        return
    if url:
        output.result(init_machines(Path.cwd(), url, cluster, output))
        return
    if force and (question := purge_question(home)):
        confirm(question)
    with home.locked(make=True):
        made = init_local(home, nodes=nodes, base_port=base_port, name=cluster, force=force, access=access)
    output.progress(f"made {home.folder}: {nodes} nodes; start them with: gitquorum up")
    output.result(
        {"directory": str(home.folder), "nodes": [{"id": n.id, "url": n.url, "config": str(n.config)} for n in made.nodes]}
    )
