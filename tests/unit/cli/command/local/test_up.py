"""``up`` refuses bad numbers before it creates a cluster."""

import pytest

from node.__main__ import main
from node.cli.client.errors import Exit
from node.cli.deploy.local.home import Home


@pytest.mark.parametrize("option", ["--nodes", "--base-port"])
def test_zero_is_not_taken_for_the_default(tmp_path, option):
    assert main(["-C", str(tmp_path), "up", option, "0"]) == Exit.USAGE
    assert not Home(tmp_path).exists
