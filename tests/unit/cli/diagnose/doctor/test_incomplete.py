"""What doctor advises if a node does not list its incomplete repositories."""

import pytest

from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.incomplete import repositories_complete
from node.protocol.levels import HIGHEST, LOWEST
from tests.support.fakes.canned_server import Server, answering


@pytest.mark.parametrize(
    ("level", "advice"), [(LOWEST, "upgrade all nodes"), (HIGHEST, "run gitquorum doctor again")]
)
def test_the_advice_depends_on_the_release_of_the_node(tmp_path, level, advice):
    with answering(Server()) as server:
        server.answer("GET /-/incomplete", 404, {})
        node = ClusterNode("node-1", 0, tmp_path, address=server.url)
        status = {"ready": True, "health": {"node_id": node.id, "supported_level": level}}
        (found,) = repositories_complete({node: status})
    assert node.id in found.detail
    assert found.fix.startswith(advice)
