"""Asks each node for its readiness and its health report, and looks for its process."""

from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.remote_home import RemoteHome
from node.common.answers.nodes import Health
from node.protocol.model.reasons import Reason
from node.service.checks.check import NodeStatus

REQUEST_TIMEOUT_S = 3.0


def node_statuses(home: Home) -> list[NodeStatus]:
    """Returns each node's status.
    If a remote node is unreachable from here, ``seen_by`` names a peer that can reach it."""
    nodes = at_once(node_status, home.load().nodes)
    if isinstance(home, RemoteHome):
        links = [
            (node["id"], peer) for node in nodes for peer in (node["health"] or {}).get("peers", ())
        ]
        seen_by = {peer["node_id"]: name for name, peer in links if peer["state"] == "alive"}
        for node in nodes:
            witness = seen_by.get(node["id"])
            if witness and not node["serving"]:
                node["running"] = True
                node["seen_by"] = witness
                node["reason"] = f"{witness} reaches it, but from here {node['reason']}"
    return nodes


def node_status(node: ClusterNode) -> NodeStatus:
    process = processes.running(node)
    state: NodeStatus = {
        "id": node.id,
        "url": node.url,
        "pid": process.pid if process else None,
        "running": process is not None,
        "serving": False,
        "ready": False,
        "reason": None,
        "health": None,
    }
    if process is None and not node.address:
        return {**state, "reason": f"not running; start it with: gitquorum start {node.id}"}
    try:
        ready = get(node.url, "/readyz?role=write", REQUEST_TIMEOUT_S)
        health = get(node.url, "/health", REQUEST_TIMEOUT_S).body_as(Health)
    except NodeSilent as error:
        if error.certificate_out_of_date:
            state["reason_code"] = Reason.CERTIFICATE_OUT_OF_DATE.value
        return {**state, "running": state["running"] or error.tls_failed, "reason": str(error)}
    return {
        **state,
        "running": True,
        "serving": True,
        "ready": ready.ok,
        "reason": (health.get("problem") or None) if ready.ok else ready.reason,
        "health": health or None,
    }
