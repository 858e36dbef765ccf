"""Makes the clusters of ``listless.tar.xz`` and ``listing.tar.xz``, whose lists of nodes and
repositories are absent or unfinished."""

import re

from tests.compatibility.fixtures import NODES, TIMEOUT_S
from tests.support.cluster.harness import git, refs_of
from tests.support.waiting import wait

INTERRUPTED = ["enabled", "ready/node-1", "ready/node-2"]


def init_without_lists(cluster):
    """A cluster builds its lists only if it has a setting that needs them."""
    cluster.cli("init", "--base-port", str(cluster.base_port))
    for node in NODES:
        path = cluster.home / f"node-{node}" / "node.toml"
        path.write_text(re.sub(r"(?m)^(replicas|trash_days) = .*\n", "", path.read_text()))


def begin_without_node_3(cluster):
    """Asks for the lists before the other nodes notice that node-3 has stopped.
    They then wait for it."""
    cluster.pause(3)
    response = cluster.http(1, "PATCH", "/-/trash", {"days": 7})
    assert response.status == 503, response
    cluster.kill(3)
    wait(lambda: steps(cluster) == INTERRUPTED, TIMEOUT_S, "two nodes are ready", 0.5)


def steps(cluster):
    """Returns the steps toward the lists that the cluster has recorded."""
    listed = git("ls-remote", cluster.remote(1, "gitquorum/access"), cwd=cluster.folder)
    return sorted(ref.partition("/lists/")[2] for ref in refs_of(listed.out) if "/lists/" in ref)
