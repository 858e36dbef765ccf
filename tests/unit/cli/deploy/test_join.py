"""A new node inherits settings that were chosen for another machine."""

import socket
from types import SimpleNamespace

from node.cli.deploy.join import configure
from node.cli.deploy.local.home import ClusterNode
from node.common.text.files import read_toml

URL = "http://127.0.0.1:3001"


def test_a_metrics_port_that_would_keep_the_node_from_starting_is_left_out(tmp_path):
    warnings = []
    place = ClusterNode("node-1", 0, tmp_path)

    def configured(port):
        shared = {"members": [{"id": "node-1", "url": URL}], "metrics_port": port}
        configure(place, URL, shared, SimpleNamespace(warning=warnings.append), "a test")
        return read_toml(place.config).get("metrics_port")

    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        assert configured(port) is None
    assert configured(port) == port
    (warning,) = warnings
    assert f"cannot listen on port {port}" in warning
