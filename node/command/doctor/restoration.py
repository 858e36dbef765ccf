"""Reports a cluster that was restored from another cluster's backup, and has not taken over."""

from node.catalog.restoration import TAKE_OVER
from node.client.errors import CommandError
from node.client.rest import NodeSilent
from node.client.restoration import restoration_at, restrictions
from node.command.doctor.check import Check, Statuses


def taken_over(statuses: Statuses) -> list[Check]:
    """The finding has no ``commands``, because only a person knows whether this is a rehearsal."""
    # Only cluster admins see a node's ID in its report.
    urls = [
        node.url
        for node, status in statuses.items()
        if status["ready"] and "node_id" in (status["health"] or {})
    ]
    try:
        state = restoration_at(urls[0]) if urls else None
    except (NodeSilent, CommandError):
        return []  # other checks report a node that does not answer, or has no majority
    if state is None or not state.get("awaits_takeover"):
        return []
    source = f"backup {state['backup']} of {state['backup_at']}" if state["backup"] else "a backup"
    detail = (
        f"this cluster was restored from {source}, and has not taken over: it {restrictions(state)}"
    )
    fix = f"unless this is a rehearsal or a staging copy, run: {TAKE_OVER}"
    return [Check("restored", "note", detail, fix)]
