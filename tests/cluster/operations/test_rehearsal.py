"""A rehearsal with ``setup --restore``, on a machine beside the original."""

import socket
from contextlib import ExitStack, closing

import pytest

from tests.support.cluster.service_machine import ServiceMachine
from tests.support.fakes.command_cluster import base_port
from tests.support.farm import Client, Farm
from tests.support.links import follow_links

pytestmark = pytest.mark.long

APP = "farm/app-1"


def test_a_rehearsal_contacts_the_saved_addresses_only_after_the_takeover(tmp_path):
    port = base_port(2)
    public = f"127.0.0.3:{port}"
    with ExitStack() as stack:
        original, trial = (
            stack.enter_context(closing(ServiceMachine(f"https://127.0.0.{number}:{port}")))
            for number in (1, 2)
        )
        token = original.run("setup", "--url", original.url, "--admin", "ada", "--json").json[
            "token"
        ]
        ca_file = str(original.folder / "ca.pem")
        client = Client(lambda: [original.url], token, ca_file)
        farm = Farm(client, tmp_path, repositories=1)
        farm.prepare()
        farm.run(jobs=5)
        client.call(original.url, "POST", f"/api/v3/repos/{APP}/releases", {"tag_name": "v1"})

        # Only the backup reads these settings.
        settings = original.folder / "node.toml"
        settings.write_text(
            f'public_url = "https://{public}"\nhost_names = ["127.0.0.3"]\n'
            f'pre_receive = "{tmp_path}/lost"\n{settings.read_text()}'
        )
        backup = str(tmp_path / "backup")
        assert original.run("backup", backup, "--with-keys").code == 0
        proxy = stack.enter_context(socket.create_server(("127.0.0.3", port)))
        proxy.setblocking(False)

        setup = "setup", "--url", trial.url, "--restore", backup
        assert "--without pre_receive" in trial.run(*setup).err
        assert not trial.folder.exists()
        restored = trial.run(*setup, "--without", "pre_receive")
        assert restored.code == 0, restored.err
        assert farm.losses(trial.url) == []

        links = follow_links(trial.url, APP, token, ca_file=ca_file)
        assert links["statuses"][f"{trial.url}/{APP}/releases"] == 200
        assert 0 not in links["statuses"].values()
        assert [each for each in links["hosts"] if each.startswith("127.")] == ["127.0.0.2"]
        assert public not in trial.run("repo", "create", "ada/before").out
        assert "only its own addresses" in trial.run("doctor").out
        with pytest.raises(BlockingIOError):
            proxy.accept()

        assert trial.run("take-over").code == 0
        assert public in trial.run("repo", "create", "ada/after").out
        assert public in client.call(trial.url, "GET", f"/api/v3/repos/{APP}")["clone_url"]
