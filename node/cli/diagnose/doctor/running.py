"""Checks of a local cluster's processes, ports and broker."""

from node.cli.deploy.local import brokers, link, processes, sockets
from node.cli.deploy.local.home import Cluster, ClusterNode, Home
from node.service.checks.check import Check


def stale_pids(home: Home, cluster: Cluster) -> list[Check]:
    """Reports nodes whose recorded process is gone after a crash or a reboot.
    Nodes with data are listed first."""
    down = [node for node in cluster.nodes if processes.running(node) is None]
    if not down:
        return [
            Check("processes", "ok", f"{len(cluster.nodes)} of {len(cluster.nodes)} nodes running")
        ]
    if len(down) == len(home.load().nodes) and not any(node.process.exists() for node in down):
        return [Check("processes", "note", f"0 of {len(down)} nodes running", "gitquorum up")]
    return [
        _down(node) for node in sorted(down, key=lambda node: not (node.data / ".journal").exists())
    ]


def _down(node: ClusterNode) -> Check:
    detail = (
        f"{node.id} {'is gone' if node.process.exists() else 'is not running'} (log: {node.log})"
    )
    return Check(
        "processes",
        "problem",
        detail,
        f"gitquorum start {node.id}",
        (f"gitquorum start {node.id}",),
    )


def region_link(home: Home, cluster: Cluster) -> list[Check]:
    if not any(map(processes.running, cluster.nodes)) or link.is_up(home, cluster):
        return []
    if processes.running(link.files_of(home)):
        state = "is cut"
        command = "link restore"
    else:
        state = "is not running"
        command = "up"
    return [
        Check(
            "link",
            "problem",
            f"the link between the regions {state}",
            f"gitquorum {command}",
            (f"gitquorum {command}",),
        )
    ]


def node_ports(home: Home, cluster: Cluster) -> list[Check]:
    return ports_free([node for node in cluster.nodes if processes.running(node) is None])


def ports_free(nodes: list[ClusterNode]) -> list[Check]:
    """Checks the ports of nodes that are not running."""
    taken = []
    for node in nodes:
        if not sockets.is_free(node.port):
            holder = sockets.holder(node.port)
            fix = f"kill {holder.pid}" if holder else f"sudo ss -ltnp 'sport = :{node.port}'"
            taken.append(
                Check("ports", "problem", sockets.who_holds(node.port).split("; ")[0], fix)
            )
    if taken or not nodes:
        return taken
    return [Check("ports", "ok", f"free: {', '.join(str(node.port) for node in nodes)}")]


def cluster_broker(home: Home, cluster: Cluster) -> list[Check]:
    choice = cluster.broker
    if choice.kind == "direct" or brokers.broker_of(home, cluster).running():
        return [Check("broker in use", "ok", choice.title)]
    up = any(processes.running(node) for node in cluster.nodes)
    if choice.kind != "url":
        fix = "gitquorum broker start"
    else:
        fix = "gitquorum down && gitquorum up --broker auto"
    return [
        Check(
            "broker in use",
            "problem" if up else "note",
            f"{choice.title} does not run",
            fix if up else "gitquorum up",
        )
    ]
