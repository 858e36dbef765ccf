"""Inspects the folders of a local cluster's nodes, whether or not the nodes are running."""

import os
from collections.abc import Sequence
from pathlib import Path

from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode
from node.common.text.files import read_toml
from node.records.catalog.nodes import NodeList
from node.storage.node_list import load_nodes


def is_lost(node: ClusterNode) -> bool:
    """Whether a node of a local cluster has lost both its settings and its journal."""
    return not (
        node.address
        or node.config.exists()
        or (node.data / ".journal").exists()
        or processes.running(node)
    )


def newest_list(nodes: Sequence[ClusterNode]) -> NodeList | None:
    """Returns the newest node list found in these nodes' folders."""
    lists = (found for node in nodes if (found := load_nodes(node.data, node.key)))
    return max(lists, key=lambda each: each.version, default=None)


def data_dir_of(node: ClusterNode) -> Path:
    """Returns the node's data directory.
    On the node's own machine, environment variables override the configuration file."""
    overridden = node.address and os.environ.get("GITQUORUM_DATA_DIR")
    return node.folder / str(overridden or read_toml(node.config).get("data_dir", node.data.name))
