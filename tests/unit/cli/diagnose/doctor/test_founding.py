"""If two clusters were founded separately, ``doctor`` recommends which one to keep."""

from pathlib import Path

import pytest

from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.founding import one_cluster

OLD = "a" * 16
NEW = "b" * 16


def node(number, cluster, *, peers=2, ready=False, repositories=1):
    since = "2026-01-01T00:00:00Z" if cluster == OLD else "2026-06-01T00:00:00Z"
    health = {
        "cluster_id": cluster,
        "other_clusters": {},
        "standing": "member",
        "standing_since": since,
    }
    health |= {"peer_count": peers, "write_ready": ready, "repositories": repositories}
    return ClusterNode(f"node-{number}", 3000 + number, Path()), {"health": health}


@pytest.mark.parametrize(
    ("nodes", "reset"),
    [
        pytest.param(
            [node(1, OLD), node(2, NEW, ready=True), node(3, NEW, ready=True)],
            [2, 3],
            id="late volumes",
        ),
        pytest.param(
            [node(1, NEW, peers=0, ready=True, repositories=5), node(2, OLD), node(3, OLD)],
            [1],
            id="lone founder",
        ),
        pytest.param(
            [node(1, OLD), *(node(n, NEW, ready=True, repositories=5) for n in (2, 3))],
            [],
            id="both in use",
        ),
    ],
)
def test_doctor_recommends_keeping_the_older_cluster_unless_both_are_in_use(nodes, reset):
    (found,) = one_cluster(dict(nodes))
    assert found.state == "problem"
    assert found.commands == tuple(
        f"gitquorum node reset node-{number} --join {OLD} --yes" for number in reset
    )
    assert reset or f"gitquorum node reset node-1 --join {NEW} --yes" in found.fix


def test_doctor_says_so_if_no_node_is_left_to_rejoin_from():
    statuses = dict(node(number, OLD) for number in (1, 2, 3))
    for state in statuses.values():
        state["health"] |= {
            "standing": "rejoining",
            "standing_reason": "node-2 has seen more of it",
        }
    (found,) = one_cluster(statuses)
    assert found.state == "problem"
    assert "run/recovery#all-data-is-lost" in found.fix
