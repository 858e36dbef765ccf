"""What ``doctor`` has learned from each node."""

from collections.abc import Mapping

from node.cli.deploy.local.home import ClusterNode
from node.service.checks.check import NodeStatus

Statuses = Mapping[ClusterNode, NodeStatus]
"""The result of ``node_status`` for each node."""

NODES_AT_ONCE = 64


def ready_url(statuses: Statuses, reporting: str = "") -> str:
    """Returns the URL of the first node that is ready, or an empty string.
    With ``reporting``, the node's health report must have a value in that field."""
    for node, state in statuses.items():
        if state["ready"] and (not reporting or (state["health"] or {}).get(reporting)):
            return node.url
    return ""
