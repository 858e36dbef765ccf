"""Checks of each node's readiness and history."""

from functools import partial
from urllib.parse import urlsplit

from node.common.answers.members import ListedNodes
from node.common.crypto.validity import RENEW, helm_remedy
from node.common.platform.installation import helm_release, installation_of
from node.common.platform.operator_files import RESCUED
from node.common.text.wording import counted
from node.protocol.model.reasons import Reason, from_code
from node.protocol.model.released_text import shows_disk_fault
from node.service.checks.check import (
    Check,
    CheckedNode,
    NodeCommand,
    NodeStatus,
    Reports,
    by_answer,
)
from node.service.checks.copies import copies_of

RESCUE = "gitquorum repo rescue --yes"

_DEGRADED = {
    "disk_slow": (
        "problem",
        (
            "run iostat -x 1 on its machine; stop what else uses the disk, "
            "or raise the volume's limits; the node resumes by itself"
        ),
    ),
    "network": (
        "problem",
        "check the findings about links; the node resumes by itself "
        "(see: gitquorum manual run/network)",
    ),
    "python": ("problem", "as root, in a checkout of gitquorum on its machine: make install"),
    "behind": (
        "note",
        "wait; if its versions in gitquorum status do not rise, check its network and log",
    ),
    "building_index": ("note", "wait; a restart begins the build again"),
}
"""The finding and the advice for each cause in /health.
Full and failed disks have their own checks."""


def nodes_reachable(statuses: Reports) -> list[Check]:
    """Checks that each node is ready.
    Full disks and stopped local nodes are reported by other checks."""
    found = []
    for node, state in statuses.items():
        if (not state["running"] and not node.address) or is_full(state):
            continue
        if state.get("seen_by"):
            found.append(
                Check(
                    "nodes",
                    "note",
                    f"{node.id} was not checked: {state['reason']}",
                    "run doctor on its machine",
                )
            )
        elif not state["serving"]:
            found.append(_not_serving(node, state))
        elif not state["ready"]:
            found.append(_not_ready(node, state))
        elif _has(state, Reason.PERMISSION_DENIED):
            fix = (
                "give the file back to the node's user; under systemd: chown -R gitquorum: "
                "/srv/gitquorum"
            )
            found.append(Check("nodes", "problem", f"{node.id}: {state['reason']}", fix))
        elif degraded := _degraded(node, state):
            found.append(degraded)
        elif state["reason"]:
            found.append(
                Check("nodes", "note", f"{node.id} is ready to write, but: {state['reason']}")
            )
        else:
            found.append(Check("nodes", "ok", f"{node.id} is ready to write"))
    return found


def history(statuses: Reports) -> list[Check]:
    """Reports incomplete history.
    A node can become ready while it is still downloading older history (K10)."""
    members = {
        node: state
        for node, state in statuses.items()
        if (state["health"] or {}).get("standing") == "member"
    }
    nodes = by_answer(members, "history_whole").get(False)
    if not nodes:
        return []
    wait = (
        "do not remove another disk meanwhile; if this persists, "
        "see: gitquorum manual run/troubleshooting#history-is-missing"
    )
    return [
        Check("history", "problem", f"not all past changes are downloaded yet on {nodes}", wait)
    ]


def enough_copies(listed: ListedNodes | None, *, local: bool) -> list[Check]:
    """Too few copies are only a note, because a cluster of one or two nodes may be what the
    operator wants."""
    copies = copies_of(listed, local=local) if listed else None
    return [Check("replicas", "note", copies.detail, copies.fix)] if copies else []


def zones_known(listed: ListedNodes | None) -> list[Check]:
    """Kubernetes spreads the pods over zones, but placement cannot see them.
    That matters once it has a choice of nodes."""
    if not listed:
        return []
    active = [each for each in listed.get("nodes", ()) if each["state"] == "active"]
    replicas = listed.get("replicas", "all")
    if replicas == "all" or len(active) <= replicas:
        return []
    steps = []
    for each in (each for each in active if not each["zone"]):
        name = each["node_id"]
        installation = installation_of(name, each["url"])
        if installation.zone:
            command = installation.run(
                f'gitquorum node update {name} --zone "$({installation.zone})"'
            )
            steps.append(NodeCommand(name, installation.place, command))
    detail = (
        f"no zone is set for {', '.join(each.node for each in steps)}, "
        "so a repository's copies may share a zone"
    )
    if not steps:
        return []
    fix = "take each node's zone from Kubernetes"
    return [Check("zones", "note", detail, fix, elsewhere=tuple(steps))]


def _problem_code(state: NodeStatus) -> str | None:
    return (state.get("health") or {}).get("problem_code")


def _has(state: NodeStatus, fault: Reason) -> bool:
    return shows_disk_fault(fault, state["reason"], _problem_code(state))


def is_full(state: NodeStatus) -> bool:
    is_degraded = (state.get("health") or {}).get("degraded") == "disk_full"
    return bool(state["serving"]) and (is_degraded or _has(state, Reason.DISK_FULL))


def disk_full(node: str, reason: str, folder: str = "its data directory") -> Check:
    fix = f"free space in {folder}, and the node resumes by itself"
    return Check("nodes", "problem", f"{node} cannot write: {reason}", fix)


def rescued_repositories(node: str, count: int) -> Check:
    kept = counted(count, "repository", "repositories")
    detail = f"{node} has {kept} in {RESCUED}, with pushes that may exist only there"
    fix = (
        "copy the pushes into new repositories, or delete the folders "
        "(see: gitquorum manual run/recovery#data-that-was-kept-aside)"
    )
    return Check("kept aside", "problem", detail, fix)


def removed(node: CheckedNode, *, healthy: bool) -> Check:
    """Reports a removed node that is still in a local cluster's folder.
    The suggested fix stops it and needs a majority."""
    detail = f"{node.id} was removed from the cluster, but is still set up here"
    command = f"gitquorum node remove {node.id} --yes"
    return Check(
        "removed",
        "problem",
        detail,
        *((command, (command,)) if healthy else ("solve the other problems first", ())),
    )


def _not_serving(node: CheckedNode, state: NodeStatus) -> Check:
    installation = node.installation
    problem = partial(Check, "nodes", "problem", state["reason"] or "")
    if not node.address:
        return problem(installation.advice(*installation.restart), installation.restart)
    if from_code(state.get("reason_code")) is Reason.CERTIFICATE_OUT_OF_DATE:
        release = helm_release(urlsplit(node.url).hostname or "")
        remedy = helm_remedy(release) if release else f"on its machine: {RENEW}"
        return problem(
            f"{remedy}; if that does not help, or another CA issued it, run gitquorum doctor there"
        )
    if state["running"]:
        return problem("check its certificate: run gitquorum doctor on its machine")
    fix = (
        f"start it; if it exits, see why with: {installation.advice(installation.logs)}; "
        f"{if_moved(node.id)}"
    )
    return problem(fix).at(node, *installation.start)


def _not_ready(node: CheckedNode, state: NodeStatus) -> Check:
    """Reports a node that is serving requests but refuses writes."""
    standing = (state["health"] or {}).get("standing")
    problem = partial(Check, "nodes", "problem", f"{node.id} cannot write: {state['reason']}")
    commands = node.installation.restart
    restart = node.installation.advice(*commands)
    if _has(state, Reason.DISK_FAILED):
        return problem(f"dmesg | tail; if the disk is good again: {restart}").at(node, *commands)
    if standing == "stopped":
        return problem(f"stop any other process of {node.id}, then: {restart}").at(node, *commands)
    if standing in ("new", "rejoining") or from_code(_problem_code(state)) is Reason.RESTORING:
        return problem(
            "wait for it (gitquorum status), unless another finding says that it needs help"
        )
    if (state["health"] or {}).get("write_ready"):
        degraded = _degraded(node, state)
        if degraded:
            return degraded
    return problem(
        "bring back the other nodes, or the network between them; "
        "gitquorum status shows which are missing"
    )


def _degraded(node: CheckedNode, state: NodeStatus) -> Check | None:
    cause = (state.get("health") or {}).get("degraded", "")
    if cause not in _DEGRADED:
        return None
    kind, fix = _DEGRADED[cause]
    return Check("nodes", kind, f"{node.id} is degraded ({cause}): {state['reason']}", fix)


def if_moved(node: str) -> str:
    return f"if it has a new address, run: gitquorum node update {node} --url URL"
