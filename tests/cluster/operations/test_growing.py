"""Runs ``growing.py`` at its smallest size."""

import pytest

from tests.longruns.growing import prove
from tests.support.values.ssh import need

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.mark.long
def test_a_cluster_can_grow_and_remove_its_founder_while_clients_push(tmp_path):
    need("ssh", "git-lfs")
    scene = prove(
        tmp_path, ["--nodes=1", "--to=4", "--clients=2", "--repositories=2", "--pause=0.7"]
    )
    assert [node.id for node in scene.serving] == ["node-2", "node-3", "node-4"]
