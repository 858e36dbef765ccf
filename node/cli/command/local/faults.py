"""Kills and starts single nodes and the broker, to see how the cluster reacts.
A broker is restarted at the address that the nodes know."""

from node.cli.client.errors import CommandError, Exit
from node.cli.command.options import NodeName
from node.cli.command.output import Output
from node.cli.deploy.local import brokers
from node.cli.deploy.local.faults import kill_node, start_node
from node.cli.deploy.local.home import Cluster, Home


def kill(home: Home, node: NodeName, output: Output) -> None:
    """Kill a node with SIGKILL."""
    output.result(kill_node(home, node, output))


def start(home: Home, node: NodeName, output: Output) -> None:
    """Start a node that is down."""
    output.result(start_node(home, node, output))


def kill_broker(home: Home, output: Output) -> None:
    """Kill the broker with SIGKILL."""
    with home.locked():
        cluster = home.load()
        broker = _own_broker(home, cluster)
        was_running = broker.running()
        if was_running:
            broker.kill()
    output.progress("broker: killed" if was_running else "the broker was not running")
    output.result({"broker": cluster.broker.kind, "killed": was_running})


def start_broker(home: Home, output: Output) -> None:
    """Start the broker again."""
    with home.locked():
        cluster = home.load()
        broker = _own_broker(home, cluster)
        was_running = broker.running()
        with output.waiting("starting the broker …"):
            choice = broker.start()
        if (choice.amqp_port, choice.management_port) != (
            cluster.broker.amqp_port,
            cluster.broker.management_port,
        ):
            raise CommandError(
                "the broker restarted on different ports; restart the cluster: "
                "gitquorum down && gitquorum up"
            )
    output.progress(
        "the broker is running already" if was_running else f"broker: {cluster.broker.title}"
    )
    output.result({"broker": cluster.broker.kind, "started": not was_running})


def _own_broker(home: Home, cluster: Cluster) -> brokers.ClusterBroker:
    broker = brokers.broker_of(home, cluster)
    if not broker.ours:
        if cluster.broker.kind == "url":
            why = "uses an external broker"
        else:
            why = "has no broker (direct transport)"
        raise CommandError(f"this cluster {why}; nothing to kill or start", Exit.USAGE)
    return broker
