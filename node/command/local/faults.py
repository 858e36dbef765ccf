"""Kills and starts single nodes and the broker, to see how the cluster reacts.

``kill`` is SIGKILL: the process flushes nothing and says goodbye to no peer. ``start`` returns when the node serves. It does
not wait for a write quorum, which may be unreachable while other nodes are down.
"""

import time
from collections.abc import Mapping
from typing import Any

from node.command.client import NodeSilent, get
from node.command.local import brokers, docker, processes
from node.command.local.home import Cluster, Home, NodePlace
from node.command.local.up import POLL_S, check_ports
from node.command.output import CommandError, Exit, Output

START_TIMEOUT_S = 30.0
"""Without news from the node. One that rejoins says how many repositories it still waits for."""
START_S_MAX = 600.0
TELL_S = 15.0
"""How often a start that takes long says why."""


def kill_node(home: Home, name: str, output: Output) -> dict[str, Any]:
    """SIGKILL for one node. If it is not running, that is no error."""
    with home.locked():
        node = home.load().node(name)
        pid = processes.kill(node)
    output.progress(f"{node.id}: killed (pid {pid})" if pid else f"{node.id} was not running")
    return {"node": node.id, "killed": pid is not None, "pid": pid}


def start_node(home: Home, name: str, output: Output, environ: Mapping[str, str] | None = None) -> dict[str, Any]:
    """Starts one node and waits until it serves. One that runs already is no error. ``environ``: its previous environment."""
    with home.locked():
        node = home.load().node(name)
        if processes.running(node) is not None:
            output.progress(f"{node.id} is running already")
            return {"node": node.id, "started": False}
        check_ports([node])
        process = processes.start(node, environ=environ)
        with output.waiting(f"starting {node.id} …"):
            _wait_alive(node, output)
    output.progress(f"{node.id}: started (pid {process.pid})")
    return {"node": node.id, "started": True, "pid": process.pid}


def _wait_alive(node: NodePlace, output: Output) -> None:
    began_at = news_at = told_at = time.monotonic()
    reason = ""
    while True:
        try:
            ready = get(node.url, "/readyz", timeout_s=3.0)
            if ready.ok or ready.body.get("type") == "/problems/access-unknown":  # the others may be started after it
                return
            if reason != (said := f": {ready.reason}"):
                reason, news_at = said, time.monotonic()
        except NodeSilent:
            pass
        if processes.running(node) is None:
            lines = [line for line in processes.last_lines(node.log) if line.strip()] or ["no output"]
            raise CommandError(f"{node.id} ended: {lines[-1].strip()[:300]} (log: {node.log})")
        if (now := time.monotonic()) >= min(news_at + START_TIMEOUT_S, began_at + START_S_MAX):
            raise CommandError(
                f"{node.id} does not serve after {now - began_at:.0f} s{reason} (log: {node.log})", Exit.UNAVAILABLE
            )
        if reason and now >= told_at + TELL_S:
            output.progress(f"{node.id} does not serve yet{reason}")
            told_at = now
        time.sleep(POLL_S)


def kill_broker(home: Home, output: Output) -> dict[str, Any]:
    """SIGKILL for the cluster's own broker."""
    with home.locked():
        cluster = home.load()
        broker = _own_broker(home, cluster)
        was_running = broker.running()
        if was_running:
            broker.kill()
    output.progress("broker: killed" if was_running else "the broker was not running")
    return {"broker": cluster.broker.kind, "killed": was_running}


def start_broker(home: Home, output: Output, image: str = docker.IMAGE) -> dict[str, Any]:
    """Starts it again at the address that the nodes know; returns when it serves."""
    with home.locked():
        cluster = home.load()
        broker = _own_broker(home, cluster, image)
        was_running = broker.running()
        with output.waiting("starting the broker …"):
            choice = broker.start()
        if (choice.amqp_port, choice.management_port) != (cluster.broker.amqp_port, cluster.broker.management_port):
            raise CommandError("the broker came back on other ports; restart the cluster: gitquorum down && gitquorum up")
    output.progress("the broker is running already" if was_running else f"broker: {cluster.broker.title}")
    return {"broker": cluster.broker.kind, "started": not was_running}


def _own_broker(home: Home, cluster: Cluster, image: str = docker.IMAGE) -> brokers.ClusterBroker:
    broker = brokers.broker_of(home, cluster, image)
    if not broker.ours:
        why = "uses an external broker" if cluster.broker.kind == "url" else "has no broker (direct transport)"
        raise CommandError(f"this cluster {why}; nothing to kill or start", Exit.USAGE)
    return broker
