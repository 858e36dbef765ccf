"""Reports a cluster that was restored from another cluster's backup, and has not taken over."""

from node.checks.check import Check
from node.checks.restoration import of_restoration
from node.client.errors import CommandError
from node.client.rest import NodeSilent
from node.client.restoration import restoration_at
from node.diagnose.doctor.statuses import Statuses


def taken_over(statuses: Statuses) -> list[Check]:
    # Only cluster admins see a node's ID in its report.
    urls = [
        node.url
        for node, status in statuses.items()
        if status["ready"] and "node_id" in (status["health"] or {})
    ]
    try:
        state = restoration_at(urls[0]) if urls else None
    except NodeSilent, CommandError:
        return []  # other checks report a node that does not answer, or has no majority
    return of_restoration(state)
