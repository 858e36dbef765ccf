"""What ``doctor`` has learned from each node."""

from collections.abc import Mapping

from node.cli.deploy.local.home import ClusterNode
from node.service.checks.check import NodeStatus

Statuses = Mapping[ClusterNode, NodeStatus]
"""The result of ``node_status`` for each node."""

NODES_AT_ONCE = 64
