"""Checks that each node reaches its peers, and that the right node answers at each URL."""

from contextlib import suppress

from node.command.client import NodeSilent, get
from node.command.doctor.check import Check, Statuses
from node.command.local.home import Home


def peers_connected(statuses: Statuses) -> list[Check]:
    """Checks that the nodes can reach each other. Stopped nodes are reported by other checks."""
    serving = {node.id: node for node, state in statuses.items() if state["serving"] or state.get("seen_by")}
    links = [(node.id, peer) for node, state in statuses.items() for peer in (state["health"] or {}).get("peers", ())]
    named = {peer["node_id"] for _, peer in links}
    unlisted = {node.id for node, state in statuses.items() if (state["health"] or {}).get("standing") == "new"} - named
    checks = []
    for name, peer in links:
        if peer["state"] == "alive" or name in unlisted or (target := serving.get(peer["node_id"])) is None:
            continue
        standing = (statuses[target]["health"] or {}).get("standing", "member")
        if standing == "stopped" or (standing != "member" and peer["reason"].startswith("it is ")):
            continue  # not a network fault; the readiness check reports this node
        fix = f"check the firewall, DNS and certificates between them, and the log of {target.id}"
        if peer["url"] != target.url and not target.region:  # URLs normally differ between the regions of a local cluster
            fix = f"if it has moved to {target.url}: correct members in the node.toml of {name}, and restart {name}"
        if standing == "member" and "this node is rejoining" in peer["reason"]:
            fix = f"{target.id} has only just rejoined: run doctor again in a few seconds"
        checks.append(Check("peers", "problem", f"{name} cannot reach {target.id} at {peer['url']}: {peer['reason']}", fix))
    if links and all(peer["state"] == "alive" for _, peer in links):
        checks.append(Check("peers", "ok", f"all peers are reachable from {', '.join(dict(links))}"))
    return checks


def key_accepted(home: Home, statuses: Statuses) -> list[Check]:
    """Detects whether this machine's node was removed. The node itself may not know, because its peers no longer contact it."""
    own = next((node for node in statuses if node.folder == home.folder), None)
    peers = [node for node, state in statuses.items() if node != own and state["serving"]]
    if own is None or not peers or any("node_id" in (statuses[node]["health"] or {}) for node in peers):
        return []
    with suppress(NodeSilent):
        if all(f"not made with a key that {own.id} has" in get(node.url, "/whoami").reason for node in peers):
            detail = f"the other nodes refuse the key of {own.id}: it was removed or never added, or its key was replaced"
            fix = "if it was removed, stop it and erase its disk; it can return only under a new name (docs/scaling.md)"
            return [Check("removed", "problem", detail, fix)]
    return []


def identities(statuses: Statuses) -> list[Check]:
    """Checks each node's identity. Also detects a reduced health report, which nodes send to callers who are not admins."""
    checks = []
    for node, state in statuses.items():
        health = state["health"] or {}
        if "status" in health and "node_id" not in health:
            detail = (
                f"{node.id} reports '{health['status']}' and shows details only to cluster admins: most checks were skipped"
            )
            fix = "run doctor with a cluster admin's token, or in a node's folder"
            checks.append(Check("access", "note" if health["status"] == "ok" else "problem", detail, fix))
        elif health.get("node_id", node.id) != node.id:
            detail = f"{health['node_id']} answers at {node.url} instead of {node.id}"
            checks.append(Check("nodes", "problem", detail, "use each node's own URL, not that of a load balancer"))
    return checks
