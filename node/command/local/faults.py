"""Kills and starts single nodes and the broker, to see how the cluster reacts.

``kill`` is SIGKILL: the process flushes nothing and notifies no peer. ``start`` returns when the
node serves. It does not wait for a write quorum, which may be unreachable while other nodes are
down. A broker is restarted at the address that the nodes know.
"""

from collections.abc import Mapping
from typing import Any

from node.client.errors import CommandError, Exit
from node.command.local.up import check_ports
from node.command.options import NodeName
from node.command.output import Output
from node.deploy.local import brokers, processes
from node.deploy.local.home import Cluster, Home
from node.deploy.running.availability import Availability
from node.deploy.running.waiting import wait_serving


def kill(home: Home, node: NodeName, output: Output) -> None:
    """Kill a node with SIGKILL."""
    output.result(kill_node(home, node, output))


def start(home: Home, node: NodeName, output: Output) -> None:
    """Start a node that is down."""
    output.result(start_node(home, node, output))


def kill_node(home: Home, name: str, output: Output) -> dict[str, Any]:
    """Sends SIGKILL to one node. It is not an error if the node is not running."""
    with home.locked():
        node = home.load().node(name)
        pid = processes.kill(node)
    output.progress(f"{node.id}: killed (pid {pid})" if pid else f"{node.id} was not running")
    return {"node": node.id, "killed": pid is not None, "pid": pid}


def start_node(
    home: Home, name: str, output: Output, environ: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Starts a node, unless it is running, and waits until it serves.
    ``environ`` is the node's previous environment."""
    with home.locked():
        node = home.load().node(name)
        if processes.running(node) is not None:
            output.progress(f"{node.id} is running already")
            return {"node": node.id, "started": False}
        check_ports([node])
        process = processes.start(node, environ=environ)
        with output.waiting(f"starting {node.id} …"):
            wait_serving(node, output, lambda: Availability.of(home).cannot_rejoin(node.id))
    output.progress(f"{node.id}: started (pid {process.pid})")
    return {"node": node.id, "started": True, "pid": process.pid}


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
