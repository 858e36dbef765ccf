"""Kills and starts single nodes of a local cluster.

``kill_node`` sends SIGKILL, so the process flushes nothing and notifies no peer. ``start_node``
does not wait for a write quorum, which may be unreachable while other nodes are down.
"""

from collections.abc import Mapping
from typing import Any

from node.cli.client.progress import Reporter
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.start import check_ports
from node.cli.deploy.running.availability import Availability
from node.cli.deploy.running.waiting import wait_serving


def kill_node(home: Home, name: str, reporter: Reporter) -> dict[str, Any]:
    """Sends SIGKILL to one node. It is not an error if the node is not running."""
    with home.locked():
        node = home.load().node(name)
        pid = processes.kill(node)
    reporter.progress(f"{node.id}: killed (pid {pid})" if pid else f"{node.id} was not running")
    return {"node": node.id, "killed": pid is not None, "pid": pid}


def start_node(
    home: Home, name: str, reporter: Reporter, environ: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Starts a node, unless it is running, and waits until it serves.
    ``environ`` is the node's previous environment."""
    with home.locked():
        node = home.load().node(name)
        if processes.running(node) is not None:
            reporter.progress(f"{node.id} is running already")
            return {"node": node.id, "started": False}
        check_ports([node])
        process = processes.start(node, environ=environ)
        with reporter.waiting(f"starting {node.id} …"):
            wait_serving(node, reporter, lambda: Availability.of(home).cannot_rejoin(node.id))
    reporter.progress(f"{node.id}: started (pid {process.pid})")
    return {"node": node.id, "started": True, "pid": process.pid}
