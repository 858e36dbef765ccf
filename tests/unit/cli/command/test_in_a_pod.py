"""Commands that run in a pod, whose user has no name and whose own URL no client can use."""

import asyncio
import pwd
from types import SimpleNamespace

from node.cli.command.options import _url_for_clients
from node.cli.deploy.local.home import Home
from node.cli.diagnose.doctor.ssh import _handshake
from tests.support.cluster.harness import free_port_range

POD = "http://git-0.git-nodes.dev.svc:3001"
SETTINGS = f"""
node_id = "git-0"
data_dir = "data"
private_key = "key.pem"
plaintext = true
public_url = "https://git.example.org"
members = [{{id = "git-0", url = "{POD}", public_keys = ["{"A" * 43}="]}}]
"""


def test_doctor_tries_ssh_for_a_user_without_a_name(monkeypatch, tmp_path):
    monkeypatch.setattr("os.environ", {"HOME": str(tmp_path)})
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    assert "the handshake failed" in asyncio.run(
        _handshake(f"ssh://git@127.0.0.1:{free_port_range(1)}", [])
    )


def test_advice_names_the_public_url_of_the_pods_own_cluster(tmp_path):
    (tmp_path / "node.toml").write_text(SETTINGS)
    context = SimpleNamespace(obj=SimpleNamespace(home=Home(tmp_path)))
    assert _url_for_clients(context, POD) == "https://git.example.org"
    assert _url_for_clients(context, "https://other.example.org") == "https://other.example.org"
