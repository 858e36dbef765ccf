"""Checks of each node's readiness and history."""

from node.command.doctor.check import Check, Statuses, by_answer
from node.command.local.home import NodePlace


def nodes_reachable(statuses: Statuses) -> list[Check]:
    """Nodes of this machine that do not run are reported already."""
    found = []
    for node, state in statuses.items():
        if not state["running"] and not node.address:
            continue
        if state.get("seen_by"):
            found.append(Check("nodes", "note", f"{node.id} was not checked: {state['reason']}", "run doctor on its machine"))
        elif not state["serving"]:
            fix = f"gitquorum kill {node.id} && gitquorum start {node.id}"
            expired = "certificate has expired" in state["reason"]
            elsewhere = "check its certificate" if state["running"] else "start it on its machine, or correct its URL"
            elsewhere = "put a new TLS certificate there" if expired else elsewhere
            found.append(Check("nodes", "problem", state["reason"], elsewhere if node.address else fix))
        elif not state["ready"]:
            found.append(Check("nodes", "problem", f"{node.id} cannot write: {state['reason']}", _fix(node, state["reason"])))
        elif "permission denied" in (state["reason"] or ""):
            found.append(Check("nodes", "problem", f"{node.id}: {state['reason']}", "give the file back to the node's user"))
        elif state["reason"]:
            found.append(Check("nodes", "note", f"{node.id} is ready to write, but: {state['reason']}"))
        else:
            found.append(Check("nodes", "ok", f"{node.id} is ready to write"))
    return found


def history(statuses: Statuses) -> list[Check]:
    """K10: a node is ready before it has downloaded the history that it has skipped."""
    members = {node: state for node, state in statuses.items() if (state["health"] or {}).get("standing") == "member"}
    if not (nodes := by_answer(members, "history_whole").get(False)):
        return []
    wait = "take no other disk away meanwhile; if it stays so, see docs/troubleshooting.md, History is missing"
    return [Check("history", "problem", f"not all past changes are downloaded yet on {nodes}", wait)]


def _fix(node: NodePlace, reason: str) -> str:
    """The fix for a node that serves but accepts no writes."""
    said = reason.lower()
    restart = f"restart {node.id}" if node.address else f"gitquorum kill {node.id} && gitquorum start {node.id}"
    if "disk failed" in said:
        return f"dmesg | tail; if the disk is good again: {restart}"
    if "is rejoining" in said:
        return "start the missing nodes, or put back a journal listed here; else see what is at risk: gitquorum dataloss"
    if "another process uses the identity" in said:
        return f"stop the other process of {node.id}, then: {restart}"
    if "disk full" in said:
        return f"df -h {'on its machine' if node.address else node.data}; it resumes when space is available"
    return "start the other nodes, or restore the network between them" if node.address else "gitquorum up"
