"""The command ``gitquorum`` (also ``python -m node``): reads the command line and the environment, calls ``node.command``.

No other module imports this one. Each command imports what it needs when it runs, so that ``gitquorum status`` does not wait
for a web framework to load.
"""

import gc
import os
import shutil
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from node import __version__
from node.command import client
from node.command.credential_store import CredentialStore
from node.command.line import (
    access,
    backup,
    broker,
    ca,
    group,
    hook,
    key,
    lfs,
    link,
    login,
    node,
    quota,
    repo,
    ssh,
    token,
    tx,
    upgrade,
    user,
)
from node.command.line.options import (
    At,
    ById,
    Json,
    NodeName,
    RepoName,
    Settings,
    Yes,
    cluster_of,
    confirm,
    confirm_on_terminal,
    home_of,
    url_of,
)
from node.command.line.sections import SectionedGroup
from node.command.local.home import FOLDER, Home, NoCluster
from node.command.output import CommandError, Exit, Output
from node.command.remote import trust
from node.common.text.files import InvalidFile
from node.common.text.printable import printable_lines

app = typer.Typer(
    name="gitquorum",
    cls=SectionedGroup,
    help="A replicated Git server. A push is acknowledged once a quorum of nodes has stored it.",
    epilog="Exit codes: 0 done, 1 failed, 2 usage error, 3 not found, 4 unavailable or aborted, 5 outcome unknown.",
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    rich_markup_mode="rich",
)
for each in (repo, user, group, token, key, ssh, ca, lfs, access, hook, quota, tx, broker, link, backup, upgrade, node):
    app.add_typer(each.app, name=each.__name__.rpartition(".")[2])
for command in (backup.restore, login.login, login.whoami, login.logout):
    app.command()(command)

Image = Annotated[str | None, typer.Option(envvar="GITQUORUM_RABBITMQ_IMAGE", hidden=True)]
Access = Annotated[Literal["tokens", "open"], typer.Option(envvar="GITQUORUM_ACCESS", hidden=True)]
"""``open`` is for tests and benchmarks on one machine: it turns off access control."""


def _print_version(asked: bool) -> None:
    if asked:
        typer.echo(f"gitquorum {__version__}")
        raise typer.Exit


@app.callback()
def settings(
    context: typer.Context,
    directory: Annotated[
        Path,
        typer.Option(
            "--directory", "-C", envvar="GITQUORUM_HOME", help="Folder of the cluster: nodes, keys, repositories and logs."
        ),
    ] = Path(FOLDER),
    version: Annotated[
        bool, typer.Option("--version", help="Print the version and exit.", is_eager=True, callback=_print_version)
    ] = False,
) -> None:
    home, source = Home(directory), context.get_parameter_source("directory")
    named = source is None or source.name != "DEFAULT"
    if not named:
        home.check_found()
    context.obj = Settings(home, CredentialStore(home), named)
    context.with_resource(client.acting_with(context.obj.wallet))
    if os.path.isfile(home.folder / "ca.pem"):
        from node.command.local import authority

        if authority.in_use(home.folder):
            context.with_resource(trust.trusting_own(home.folder / authority.CA, home.has_node))


@app.command()
def init(
    context: typer.Context,
    nodes: Annotated[int, typer.Option(help="Number of nodes.")] = 3,
    base_port: Annotated[int, typer.Option(help="Port of node-1. The other nodes use the next ports.")] = 3001,
    cluster: Annotated[str, typer.Option(help="Name of the cluster. It is part of every signature.")] = "gitquorum",
    force: Annotated[
        bool, typer.Option("--force", help="Replace an existing cluster and [bold]delete its repositories[/].")
    ] = False,
    compose: Annotated[
        bool,
        typer.Option("--compose", help="Write .env, keys and passwords for compose.yaml instead. Overwrites nothing."),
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
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Create keys, configurations and data directories for a local cluster. Starts nothing."""
    from node.command.local.down import purge_question
    from node.command.local.init import init as make
    from node.command.observability.programs import init_observability
    from node.command.observability.receiver import receiver_of

    home, output = home_of(context), Output(as_json)
    receiver = receiver_of(alert_to, smtp, smtp_password)
    if receiver and not observability:
        raise CommandError("--alert-to needs --observability", Exit.USAGE)
    if removed and helm is None:
        raise CommandError("--removed needs --helm", Exit.USAGE)
    if helm is not None:
        if compose or force or observability or broker_cluster:
            raise CommandError("--helm takes only --nodes, --url, --cluster and --removed", Exit.USAGE)
        from node.command.deploy.helm import init_helm

        output.result(init_helm(Path.cwd(), helm, nodes, url or [], cluster, output, removed or []))
        return
    if compose:
        if force:
            raise CommandError("--compose never overwrites anything: omit --force", Exit.USAGE)
        # Users export GITQUORUM_HOME for a local cluster, so it does not indicate where compose.yaml is.
        source = context.parent and context.parent.get_parameter_source("directory")
        if source and source.name == "COMMANDLINE":
            raise CommandError("--compose writes to the current folder: omit --directory", Exit.USAGE)
        from node.command.deploy.compose import ComposeOptions, init_compose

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
        from node.command.deploy.machines import init_machines

        output.result(init_machines(Path.cwd(), url, cluster, output))
        return
    if force and (question := purge_question(home)):
        confirm_on_terminal(question, yes=yes)
    with home.locked(make=True):
        made = make(home, nodes=nodes, base_port=base_port, name=cluster, force=force, access=access)
    output.progress(f"made {home.folder}: {nodes} nodes; start them with: gitquorum up")
    output.result(
        {"directory": str(home.folder), "nodes": [{"id": n.id, "url": n.url, "config": str(n.config)} for n in made.nodes]}
    )


@app.command("renew-certificate")
def renew_certificate(context: typer.Context, as_json: Json = False) -> None:
    """Issue a new TLS certificate for this node from the cluster's own CA. Needs no restart."""
    from node.command.local.authority import renew

    renew(home_of(context), Output(as_json))


@app.command()
def serve(
    config: Annotated[Path, typer.Option("--config", help="Configuration file of the node (TOML).")],
    log: Annotated[
        Path | None, typer.Option("--log", help="Write the log to this file. At 16 MiB it is renamed to FILE.1.")
    ] = None,
) -> None:
    """Run one node in the foreground until SIGTERM or SIGINT."""
    # Modules live as long as the process. Scanning them for garbage costs a tenth of startup time, and later stalls the loop.
    gc.disable()
    from node.serve import serve as run

    gc.freeze()
    gc.enable()
    run(config, log)


@app.command()
def up(
    context: typer.Context,
    nodes: Annotated[int | None, typer.Option(help="Number of nodes. An existing cluster grows to it. Default: 3.")] = None,
    base_port: Annotated[int | None, typer.Option(help="Port of node-1 of a new cluster. Default: 3001.")] = None,
    broker: Annotated[
        str | None,
        typer.Option(
            envvar="GITQUORUM_BROKER",
            metavar="URL|auto|local|docker|direct",
            help="local: a private rabbitmq-server. docker: a container. direct: no broker. auto: the first of these that "
            "works. Or your own broker: amqp://user:password@host:port/vhost.",
        ),
    ] = None,
    admin: Annotated[
        str | None,
        typer.Option(help="Name of your account on a new cluster. Default: your user name.", metavar="NAME"),
    ] = None,
    regions: Annotated[
        str | None,
        typer.Option(
            metavar="NAME[:NODES],…",
            help="Regions of a new cluster, such as us,eu or us:3,eu:1. The first is home. Default: 3 nodes there, and 2 in "
            "each other region.",
        ),
    ] = None,
    delay: Annotated[
        str | None, typer.Option(metavar="TIME", help="Round trip between the regions, such as 80ms. Default: 0.")
    ] = None,
    bandwidth: Annotated[
        str | None,
        typer.Option(metavar="RATE", help="Limit between the regions, in each direction, such as 100Mbit. Default: unlimited."),
    ] = None,
    selfcheck: Annotated[bool, typer.Option("--selfcheck", help="Run gitquorum selfcheck afterwards.")] = False,
    image: Image = None,
    access: Access = "tokens",
    as_json: Json = False,
) -> None:
    """Start the cluster, or the parts of it that are down. Returns when every node can accept writes."""
    from node.command.cluster.selfcheck import selfcheck as check
    from node.command.local import docker
    from node.command.local.up import UpOptions, next_steps
    from node.command.local.up import up as start

    home, output = home_of(context), Output(as_json)
    options = UpOptions(nodes, base_port, broker, image or docker.IMAGE, admin, access, regions, delay, bandwidth)
    result = start(home, options, output)
    if selfcheck:
        result["selfcheck"] = check(home, output)
    output.result(result, next_steps(result, _program(home)))


@app.command()
def env(context: typer.Context, as_json: Json = False) -> None:
    """Print shell settings for the local cluster: eval "$(gitquorum env)"."""
    from node.command.local.shell import env as tell

    tell(home_of(context), Path(sys.argv[0]), Output(as_json))


@app.command()
def down(
    context: typer.Context,
    purge: Annotated[bool, typer.Option("--purge", help="Also delete repositories, keys and configuration.")] = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Stop all nodes and the cluster's own broker."""
    from node.command.local.down import down as stop
    from node.command.local.down import purge_question

    if purge and (question := purge_question(home_of(context))):
        confirm_on_terminal(question, yes=yes)
    output = Output(as_json)
    output.result(stop(home_of(context), output, purge=purge))


@app.command()
def status(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Show nodes, broker, and the version of each repository on each node."""
    from node.command.cluster.status import status as show

    show(cluster_of(context, node, partial=True), Output(as_json))


@app.command("open")
def open_(
    context: typer.Context,
    repository: Annotated[str, typer.Argument(help="OWNER/REPO. Default: the repository list.")] = "",
    node: At = None,
    as_json: Json = False,
) -> None:
    """Open the web UI in a browser, signed in as operator for an hour."""
    from node.command.cluster.browser import open_page

    open_page(home_of(context), url_of(context, node), repository, Output(as_json))


@app.command()
def logs(
    context: typer.Context,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing new lines until Ctrl-C.")] = False,
    tx: Annotated[str, typer.Option(metavar="ID", help="Only the lines of this transaction, or of this request id.")] = "",
    node: Annotated[list[str] | None, typer.Option(help="Only this node: node-2, or 2. May be repeated.")] = None,
    lines: Annotated[int | None, typer.Option("--lines", "-n", min=0, help="Number of lines to show. Default: 100.")] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per line.")] = False,
) -> None:
    """Show the logs of the nodes on this machine, merged by time."""
    from node.command.local.logs import Wanted, show

    show(home_of(context), Wanted(node or (), tx, lines, follow), Output(as_json))


@app.command()
def kill(context: typer.Context, node: NodeName, as_json: Json = False) -> None:
    """Kill a node with SIGKILL."""
    from node.command.local.faults import kill_node

    output = Output(as_json)
    output.result(kill_node(home_of(context), node, output))


@app.command()
def start(context: typer.Context, node: NodeName, as_json: Json = False) -> None:
    """Start a node that is down."""
    from node.command.local.faults import start_node

    output = Output(as_json)
    output.result(start_node(home_of(context), node, output))


@app.command("node-key")
def node_key(
    file: Annotated[Path, typer.Argument(help="Where to write it. It must not exist yet.")],
    as_json: Json = False,
) -> None:
    """Generate a private key for a node, and print its public key."""
    from node.crypto.keys import write_private

    public = write_private(file)
    Output(as_json).result({"file": str(file), "public_key": public}, public)


@app.command()
def selfcheck(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Push a commit to one node, clone it from another, and compare."""
    from node.command.cluster.selfcheck import selfcheck as check

    output = Output(as_json)
    output.result(check(cluster_of(context, node), output))


@app.command()
def drill(
    context: typer.Context,
    rounds: Annotated[
        int | None,
        typer.Option(help="Rounds per fault, each on the next node. Default: one per node."),
    ] = None,
    only: Annotated[str | None, typer.Option(help="Faults to inject: kill,pause,partition.", metavar="FAULTS")] = None,
    hold: Annotated[float, typer.Option(help="Duration of a fault in seconds.")] = 5.0,
    url: Annotated[
        list[str] | None,
        typer.Option(help="URL of a node of a remote cluster, once per node. Partitions only.", metavar="URL"),
    ] = None,
    token: Annotated[
        str, typer.Option(envvar="GITQUORUM_DRILL_TOKEN", help="The nodes' drill_token. Not needed for a local cluster.")
    ] = "",
    deadline: Annotated[float, typer.Option(help="prepare_timeout_s of the cluster. Time limits are multiples of it.")] = 2.0,
    recovery: Annotated[float, typer.Option(help="Seconds within which a node must be current again.")] = 30.0,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    as_json: Json = False,
) -> None:
    """Kill, pause and partition one node at a time while pushes continue, and restore it. For staging."""
    from node.command.drill import drill as drills
    from node.command.drill.report import human

    home, output = home_of(context), Output(as_json)
    plan = drills.Plan.of(rounds, only, hold, drills.limits_of(deadline, recovery))
    targets = drills.targets_of(home, url or (), token)
    result, code = drills.drill(home, targets, plan, output, lambda question: yes or confirm(question, "drill"))
    output.result(result, None if as_json else human(result))
    if code:
        raise typer.Exit(code)


@app.command()
def doctor(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Check the cluster for problems, and show how to fix them."""
    from node.command.doctor.run import doctor as look

    try:
        home = cluster_of(context, node, partial=True)
    except NoCluster:
        home = home_of(context)
    look(home, Output(as_json))


@app.command()
def verify(
    context: typer.Context,
    repository: Annotated[str | None, typer.Argument(help="owner/name. Default: everything.", metavar="[OWNER/REPO]")] = None,
    by_id: ById = False,
    node: At = None,
    as_json: Json = False,
) -> None:
    """Check everything that the nodes store, and repair damage. Exit code 1 if there was any."""
    from node.command.recovery.verify import verify as look

    look(cluster_of(context, node), repository, Output(as_json), by_id=by_id)


@app.command()
def repair(
    context: typer.Context,
    name: RepoName,
    node: Annotated[str, typer.Option("--node", help="Node whose copy is repaired (id or number).")],
    by_id: ById = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Apply the changes instead of only showing them.")] = False,
    as_json: Json = False,
) -> None:
    """Repair a repository on one node from the other nodes. A dry run without --yes."""
    from node.command.recovery.repair import repair as repair_one

    repair_one(cluster_of(context), name, node, Output(as_json), yes=yes, by_id=by_id)


@app.command()
def rejoin(
    context: typer.Context,
    node: Annotated[str, typer.Option("--node", help="Node that cannot rejoin by itself (id or number).")],
    sources: Annotated[
        str | None,
        typer.Option("--from", metavar="NODE,…|none", help="Nodes whose records replace what was lost. none: start empty."),
    ] = None,
    accept_loss: Annotated[
        bool,
        typer.Option("--accept-loss", help="Accept that acknowledged pushes held only by other nodes are permanently lost."),
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Apply the changes instead of only showing them.")] = False,
    as_json: Json = False,
) -> None:
    """Let a node that lost its data rejoin without a majority of the others. A dry run without --yes."""
    from node.command.recovery.rejoin import rejoin as take

    take(cluster_of(context), node, sources, Output(as_json), accept_loss=accept_loss, yes=yes)


@app.command()
def dataloss(context: typer.Context, node: At = None, as_json: Json = False) -> None:
    """Show what would be lost if the cluster continued with the reachable nodes. Changes nothing."""
    from node.command.recovery.dataloss import dataloss as look

    look(cluster_of(context, node), Output(as_json))


@app.command()
def audit(
    context: typer.Context,
    since: Annotated[datetime | None, typer.Option(help="Only changes from this time on (UTC).")] = None,
    until: Annotated[datetime | None, typer.Option(help="Only changes before this time (UTC).")] = None,
    account: Annotated[str | None, typer.Option(help="Only changes made by or to this account.", metavar="NAME")] = None,
    repo: Annotated[str | None, typer.Option(help="Only this repository and its permissions.", metavar="OWNER/REPO")] = None,
    node: Annotated[str | None, typer.Option(help="Node whose disk is read (id or number). Default: the first here.")] = None,
    members: Annotated[
        list[str] | None,
        typer.Option(help="Members of the cluster at an earlier time, if they have changed. Repeatable.", metavar="NODE,…"),
    ] = None,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print the changes as CSV.")] = False,
    as_json: Json = False,
) -> None:
    """Show who wrote what, when and from which node, and check the signatures of every change."""
    from node.command.access.records import owner_name, repository_key
    from node.command.audit import audit as audits
    from node.command.audit import writers

    if as_csv and as_json:
        raise CommandError("--csv and --json cannot be used together", Exit.USAGE)
    times: dict[str, Any] = {
        name: at.replace(tzinfo=at.tzinfo or UTC).timestamp() * 1000
        for name, at in (("since_ms", since), ("until_ms", until))
        if at is not None
    }
    wanted = audits.AuditFilter(
        **times, account=owner_name(account) if account else "", repository=repository_key(repo) if repo else ""
    )
    writer = writers.Csv() if as_csv else writers.Json() if as_json else writers.Text()
    audits.audit(home_of(context), node, wanted, [each.split(",") for each in members or ()], writer)


def _program(home: Home) -> str:
    """Returns the program name as the user typed it, so that suggested commands work."""
    called = Path(sys.argv[0])
    program = "gitquorum" if called.name != "gitquorum" or shutil.which("gitquorum") == str(called) else sys.argv[0]
    return program if home.folder == Path(FOLDER).absolute() else f"{program} -C {home.folder}"


def main(arguments: list[str] | None = None) -> int:
    """Runs the command. Every expected failure becomes one line on stderr and an exit code."""
    from pydantic import ValidationError

    from node.command.client import NodeSilent
    from node.ports.errors import NodeError

    try:
        answer: Any = app(arguments, standalone_mode=True)
    except SystemExit as ended:
        return ended.code if isinstance(ended.code, int) else Exit.FAILED
    except CommandError as error:
        return _say(str(error), error.code)
    except NodeSilent as error:
        return _say(str(error), Exit.UNAVAILABLE)
    except ValidationError as error:
        from node.config import plain

        return _say(f"the configuration is wrong: {plain(error)}", Exit.USAGE)
    except (NodeError, InvalidFile, OSError) as error:
        return _say(str(error), Exit.FAILED)
    except KeyboardInterrupt:
        return _say("interrupted", Exit(Exit.FAILED))
    return answer if isinstance(answer, int) else Exit.OK


def _say(line: str, code: int) -> int:
    sys.stderr.write(f"gitquorum: {printable_lines(line)}\n")
    return int(code)


if __name__ == "__main__":
    sys.exit(main())
