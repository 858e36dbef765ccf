"""``backup --with-keys`` says where it works."""

import pytest

from node.cli.client.errors import CommandError, Exit
from node.cli.command.backup.machine import keys_at
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init


def test_a_local_cluster_is_told_to_omit_the_option(tmp_path):
    home = Home(tmp_path / "state")
    cluster = init(home, nodes=3, base_port=4001)
    with pytest.raises(CommandError, match="omit it for a local cluster") as refusal:
        keys_at(home, cluster.nodes[0].url)
    assert refusal.value.code is Exit.USAGE


def test_another_machine_is_told_to_use_that_of_a_node(tmp_path):
    with pytest.raises(CommandError, match="run the command there"):
        keys_at(Home(tmp_path / "absent"), "https://git1.example.org")
