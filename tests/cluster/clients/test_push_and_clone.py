"""Pushes a real history to one node, and immediately clones it from the others."""

from pathlib import Path

import pytest

from tests.cluster import over
from tests.support.cluster.harness import Cluster, Work, git

pytestmark = pytest.mark.cluster


@pytest.mark.slow
@pytest.mark.alone
def test_a_real_history_is_on_every_node_when_the_push_returns(
    cluster: Cluster, starlette: Work, tmp_path: Path
) -> None:
    name = cluster.create()
    source = starlette.refs()
    assert len(source) > 170
    with cluster.leaving_nothing(stage=False):
        pushed = starlette.git("push", "--mirror", cluster.url(1, name))
    assert "gitquorum: version 2 committed on 3/3 (quorum 2) tx " in pushed.err
    for node in (2, 3):
        clone = cluster.clone(node, name, tmp_path / f"clone-{node}", "--mirror")
        assert clone.refs() == source
    for node in (1, 2, 3):
        assert cluster.disk_refs(node, name) == source
        git("fsck", "--connectivity-only", "--no-dangling", cwd=cluster.bare(node, name))
    assert cluster.agree(name) == 2


@over("rabbitmq")
@pytest.mark.smoke
def test_every_push_is_immediately_readable_from_another_node(cluster: Cluster, work: Work) -> None:
    """The read barrier guarantees read-your-writes on every node."""
    name = cluster.create()
    for number in range(6):
        oid = work.commit(f"commit {number}")
        taker = 1 + number % 3
        reader = 1 + (number + 1) % 3
        work.git("push", cluster.url(taker, name), "HEAD:main")
        assert cluster.ls_remote(reader, name) == {"refs/heads/main": oid}
    assert cluster.agree(name) == 7


@pytest.mark.slow
@pytest.mark.alone
def test_a_large_push_is_staged_on_every_node(cluster: Cluster, work: Work) -> None:
    name = cluster.create()
    oid = work.commit("large", size=9_000_000)
    with cluster.leaving_nothing(stage=False):
        pushed = work.git("push", "--progress", cluster.url(3, name), "HEAD:main")
    assert "gitquorum: staging " in pushed.err
    assert "committed on 3/3" in pushed.err
    for node in (1, 2, 3):
        assert cluster.ls_remote(node, name) == {"refs/heads/main": oid}
        git("fsck", "--strict", cwd=cluster.bare(node, name))
