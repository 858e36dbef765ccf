"""Reports a cluster that was restored from another cluster's backup, and has not taken over."""

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent
from node.cli.client.restoration import restoration_at
from node.cli.diagnose.doctor.statuses import Statuses, ready_url
from node.service.checks.check import Check
from node.service.checks.restoration import of_restoration


def taken_over(statuses: Statuses) -> list[Check]:
    # Only cluster admins see a node's ID in its report.
    url = ready_url(statuses, reporting="node_id")
    try:
        state = restoration_at(url) if url else None
    except NodeSilent, CommandError:
        return []  # other checks report a node that does not answer, or has no majority
    return of_restoration(state)
