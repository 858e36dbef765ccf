"""A cluster with access control and SSH URLs.
The ``bin/ssh`` wrapper in the cluster's folder uses the admin's key."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.cli.client.rest import request
from node.cli.deploy.local.home import SSH_ABOVE
from tests.support.cluster.harness import NODES, PATIENCE_S, Cluster, Ran
from tests.support.values.ssh import new_key, put_ssh, ssh_command
from tests.support.waiting import wait


@dataclass
class SshCluster(Cluster):
    settings: Mapping[str, str] = field(
        default_factory=lambda: {"GITQUORUM_ACCESS": "tokens", "LOGNAME": "ada"}
    )

    def up(self) -> Ran:
        ran = super().up()
        if not (self.folder / "id").exists():
            new_key(self.folder / "id")
            self.cli("key", "add", "id.pub")
            (self.folder / "known_hosts").write_text(self.cli("ssh", "known-hosts").out)
            put_ssh(self.folder / "bin", ssh_command(self.folder))
        return ran

    def ready(self) -> bool:
        return super().ready() and all(
            self.get(node, "/health").body["ssh"] == "open" for node in NODES
        )

    def ssh_port(self, node: int) -> int:
        return self.base_port + SSH_ABOVE + node - 1

    def url(self, node: int, name: str = "") -> str:
        return (
            f"ssh://git@127.0.0.1:{self.ssh_port(node)}/{name}.git" if name else super().url(node)
        )

    def create(self, node: int = 1, label: str = "r") -> str:
        """Creates a repository with no protected refs, so that it behaves as it would without
        access control."""
        name = super().create(node, label)
        patch = {
            name: {
                "protect": {pattern: {"force": ["write"]} for pattern in ("HEAD", "refs/tags/*")}
            }
        }
        wait(
            lambda: request(self.url(node), "PATCH", "/access", body=patch).status == 200,
            PATIENCE_S,
            "its rules are set",
        )
        return name
