"""Checks of a local cluster's processes, ports and broker."""

from node.command.doctor.check import Check
from node.command.local import brokers, processes, sockets
from node.command.local.home import Cluster, Home, NodePlace


def stale_pids(home: Home, cluster: Cluster) -> list[Check]:
    """A recorded process is gone, or its pid belongs to another program: the node crashed or the machine restarted."""
    stale = [node for node in cluster.nodes if node.process.exists() and processes.running(node) is None]
    if stale:
        return [Check("processes", "problem", f"{n.id} is gone (log: {n.log})", f"gitquorum start {n.id}") for n in stale]
    running = sum(processes.running(node) is not None for node in cluster.nodes)
    state = "ok" if running == len(cluster.nodes) else "problem" if running else "note"
    return [
        Check("processes", state, f"{running} of {len(cluster.nodes)} nodes running", "" if state == "ok" else "gitquorum up")
    ]


def node_ports(home: Home, cluster: Cluster) -> list[Check]:
    return ports_free([node for node in cluster.nodes if processes.running(node) is None])


def ports_free(nodes: list[NodePlace]) -> list[Check]:
    """Checks the ports of nodes that are not running."""
    taken = []
    for node in nodes:
        if not sockets.is_free(node.port):
            holder = sockets.holder(node.port)
            fix = f"kill {holder.pid}" if holder else f"sudo ss -ltnp 'sport = :{node.port}'"
            taken.append(Check("ports", "problem", sockets.who_holds(node.port).split("; ")[0], fix))
    if taken or not nodes:
        return taken
    return [Check("ports", "ok", f"free: {', '.join(str(node.port) for node in nodes)}")]


def cluster_broker(home: Home, cluster: Cluster) -> list[Check]:
    choice = cluster.broker
    if choice.kind == "direct" or brokers.broker_of(home, cluster).running():
        return [Check("broker in use", "ok", choice.title)]
    up = any(processes.running(node) for node in cluster.nodes)
    fix = "gitquorum broker start" if choice.kind != "url" else "gitquorum down && gitquorum up --broker auto"
    return [Check("broker in use", "problem" if up else "note", f"{choice.title} does not run", fix if up else "gitquorum up")]
