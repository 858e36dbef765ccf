"""Checks that several tests make on the cluster of an earlier release."""

import tempfile
from pathlib import Path

from tests.support.cluster.harness import Work, git


def check_no_data_was_given_up(cluster):
    """Checks that no node has discarded its data and rejoined.
    The first incarnation is 1, or 2 for a node added later."""
    for node in cluster.nodes:
        incarnation = 2 if "node_list" in cluster.expected and node != 1 else 1
        assert cluster.read(node, "/health")["incarnation"] == incarnation, (
            f"node-{node} gave up its data and rejoined"
        )
        assert '"damage found"' not in cluster.log(node)


def check_proofs(cluster):
    cluster.cli("verify")
    cluster.cli("audit")


def clone(cluster, node, name, *options):
    path = Path(tempfile.mkdtemp(dir=cluster.folder))
    git(
        "-c",
        "transfer.fsckObjects=true",
        "clone",
        *options,
        cluster.remote(node, name),
        ".",
        cwd=path,
    )
    return Work(path)
