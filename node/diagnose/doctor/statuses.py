"""What ``doctor`` has learned from each node."""

from collections.abc import Mapping

from node.checks.check import NodeStatus
from node.deploy.local.home import ClusterNode

Statuses = Mapping[ClusterNode, NodeStatus]
"""The result of ``node_status`` for each node."""

NODES_AT_ONCE = 64
