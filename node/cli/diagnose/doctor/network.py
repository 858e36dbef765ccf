"""Checks that each node reaches its peers, and that the right node answers at each URL."""

import shlex
from contextlib import suppress

from node.cli.client.connection import trust
from node.cli.client.rest import NodeSilent, get, request
from node.cli.deploy.local.home import Home
from node.cli.deploy.running.statuses import REQUEST_TIMEOUT_S
from node.cli.diagnose.doctor.statuses import Statuses
from node.common.text.files import read_toml
from node.protocol.model.reasons import Reason, from_code
from node.service.checks.check import Check
from node.service.checks.clocks import details_withheld
from node.service.checks.nodes import if_moved


def peers_connected(statuses: Statuses) -> list[Check]:
    """Checks that the nodes can reach each other. Stopped nodes are reported by other checks."""
    serving = {
        node.id: node
        for node, state in statuses.items()
        if state["serving"] or state.get("seen_by")
    }
    links = [
        (node.id, peer)
        for node, state in statuses.items()
        for peer in (state["health"] or {}).get("peers", ())
    ]
    named = {peer["node_id"] for _, peer in links}
    unlisted = {
        node.id
        for node, state in statuses.items()
        if (state["health"] or {}).get("standing") == "new"
    } - named
    checks = []
    for name, peer in links:
        target = serving.get(peer["node_id"])
        if peer["state"] == "alive" or name in unlisted or target is None:
            continue
        standing = (statuses[target]["health"] or {}).get("standing", "member")
        reason = from_code(peer["code"])
        if standing == "stopped" or (standing != "member" and reason is Reason.NO_MEMBER):
            continue  # not a network fault; the readiness check reports this node
        fix = f"check the firewall, DNS and certificates between them, and the log of {target.id}"
        commands: tuple[str, ...] = ()
        # URLs normally differ between the regions of a local cluster.
        if peer["url"] != target.url and not target.region:
            fix = f"if it has moved to {target.url}, tell {name}"
            commands = (_update(target.id, target.url, name),)
        elif target.address:
            fix += f"; {if_moved(target.id)}"
        if standing == "member" and reason is Reason.REJOINING:
            fix = f"{target.id} has only just rejoined: run doctor again in a few seconds"
            commands = ()
        detail = f"{name} cannot reach {target.id} at {peer['url']}: {peer['reason']}"
        checks.append(Check("peers", "problem", detail, fix, commands))
    if links and all(peer["state"] == "alive" for _, peer in links):
        checks.append(
            Check("peers", "ok", f"all peers are reachable from {', '.join(dict(links))}")
        )
    return checks


def moved_back(home: Home, statuses: Statuses) -> list[Check]:
    """Finds peers that answer at their address in this machine's ``members`` setting, which the
    list of nodes overrides."""
    serving = (node for node, state in statuses.items() if state["serving"])
    own = next((node for node in serving if node.folder == home.folder), None)
    if own is None or not own.config.is_file():
        return []
    configured = {each["id"]: each["url"].rstrip("/") for each in read_toml(own.config)["members"]}
    reached = {
        peer["node_id"]
        for peer in (statuses[own]["health"] or {}).get("peers", ())
        if peer["state"] == "alive"
    }
    checks = []
    for node in statuses:
        url = configured.get(node.id, node.url)
        if node != own and node.id not in reached and url != node.url:
            with suppress(NodeSilent), trust.trusting(trust.ca_file(own.url)):
                if request(url, "GET", "/livez", timeout_s=REQUEST_TIMEOUT_S, unknown=True).ok:
                    detail = (
                        f"the list of nodes has {node.id} at {node.url}, "
                        f"but a node answers at its former address {url}"
                    )
                    fix = (
                        f"if {node.id} has moved back, and that is not an old copy of it, "
                        "record the address"
                    )
                    command = _update(node.id, url, own.id)
                    checks.append(Check("addresses", "problem", detail, fix, (command,)))
    return checks


def _update(node: str, url: str, through: str) -> str:
    return shlex.join(("gitquorum", "node", "update", node, "--url", url, "--node", through))


def key_accepted(home: Home, statuses: Statuses) -> list[Check]:
    """Detects whether this machine's node was removed.
    The node itself may not know, because its peers no longer contact it."""
    own = next((node for node in statuses if node.folder == home.folder), None)
    peers = [node for node, state in statuses.items() if node != own and state["serving"]]
    if own is None or not peers:
        return []
    if any("node_id" in (statuses[node]["health"] or {}) for node in peers):
        return []
    with suppress(NodeSilent):
        if all(_refuses_key(node.url) for node in peers):
            detail = (
                f"the other nodes refuse the key of {own.id}: it was removed or never added, "
                "or its key was replaced"
            )
            stop = "gitquorum uninstall" if own.is_here else " && ".join(own.installation.stop)
            fix = (
                f"if it was removed, stop it ({stop}) and erase its disk; it can return only "
                "under a new name (see: gitquorum manual run/scaling)"
            )
            return [Check("removed", "problem", detail, fix)]
    return []


def identities(statuses: Statuses) -> list[Check]:
    """Checks each node's identity.
    Also detects a reduced health report, which nodes send to callers who are not admins."""
    checks = []
    for node, state in statuses.items():
        health = state["health"] or {}
        if "status" in health and "node_id" not in health:
            detail = (
                f"{node.id} reports '{health['status']}' and shows details only to cluster admins: "
                "most checks were skipped"
            )
            fix = (
                "run doctor with a cluster admin's token (gitquorum login URL), "
                "or in a node's folder"
            )
            by_rights = Check(
                "access", "note" if health["status"] == "ok" else "problem", detail, fix
            )
            checks.append(details_withheld(node.id, health) or by_rights)
        elif health.get("node_id", node.id) != node.id:
            detail = f"{health['node_id']} answers at {node.url} instead of {node.id}"
            checks.append(
                Check(
                    "nodes",
                    "problem",
                    detail,
                    "use each node's own URL, not that of a load balancer",
                )
            )
    return checks


def _refuses_key(url: str) -> bool:
    answer = get(url, "/whoami")
    return from_code(answer.problem.get("code")) is Reason.KEY_UNKNOWN
