"""Four nodes that keep three copies, and one Gitea. Both use TLS, and have the same private
repositories."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.large.servers import INDEXES_S
from bench.real.meter import SETTLE_S_MAX, SETTLED_CORES, tree_s
from bench.real.servers import with_password
from node.cli.deploy.local.home import SSH_ABOVE, ClusterNode
from node.common.commit_graph import is_sound
from tests.support.cluster.gitea import Gitea, gitea
from tests.support.cluster.tls_cluster import TlsCluster, create_authority, tls_cluster
from tests.support.values.ssh import new_key
from tests.support.waiting import wait

GITEA_SETTINGS = """LFS_START_SERVER = true
[database]
SQLITE_JOURNAL_MODE = WAL
SQLITE_TIMEOUT = 20000
[actions]
ENABLED = false"""
IDLE_S = 3


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One repository at one server."""

    name: str
    url: str
    """The server's URL, with a password."""
    api: str
    ssh_port: int
    pid: int
    peer_pids: Sequence[int] = ()

    @property
    def remote(self) -> str:
        return f"{self.url}/{self.name}.git"


@dataclass(frozen=True, slots=True)
class Repository:
    voter: Endpoint
    forwarder: Endpoint
    """The node without a copy."""
    gitea: Endpoint


class Servers:
    def __init__(self, folder: Path, cluster: TlsCluster, other: Gitea) -> None:
        self._cluster = cluster
        self._gitea = other
        self._token = cluster.command("user", "add", "bench", "--admin")["token"]
        other.call("POST", "/user/keys", {"title": "desk", "key": new_key(folder / "id")})
        cluster.command("key", "add", str(folder / "id.pub"), "--user", "bench", "--name", "desk")

    def create(self, label: str, source: Path | None = None) -> Repository:
        """Creates a repository, which is empty or an indexed copy of ``source``."""
        name = f"bench/{label}"
        if source:
            self._gitea.adopt(name, source)
            self._cluster.command("repo", "import", str(source), name)
        else:
            self._gitea.call("POST", "/user/repos", {"name": label, "private": True})
            self._cluster.command("repo", "create", name)
        voters, others = self._cluster.placement(name, self._token)

        def are_indexed() -> bool:
            return all(_is_indexed(node, name) for node in voters)

        if source:
            wait(are_indexed, INDEXES_S, "every voter has a bitmap and a commit-graph", 1)
        url = with_password(self._gitea.url, self._gitea.token)
        return Repository(
            self._endpoint(voters[0], name),
            self._endpoint(others[0], name),
            Endpoint(name, url, "/api/v1", self._gitea.ssh_port, self._gitea.pid),
        )

    def wait_idle(self) -> None:
        pids = [self._gitea.pid, *self._cluster.pids.values()]

        def are_idle() -> bool:
            before_s = sum(map(tree_s, pids))
            time.sleep(IDLE_S)
            return sum(map(tree_s, pids)) - before_s < SETTLED_CORES * IDLE_S

        wait(are_idle, SETTLE_S_MAX, "the servers are idle")

    def _endpoint(self, node: ClusterNode, name: str) -> Endpoint:
        pids = self._cluster.pids
        pid = pids.pop(node)
        url = with_password(node.url, self._token)
        return Endpoint(name, url, "/api/v3", node.port + SSH_ABOVE, pid, list(pids.values()))


@contextmanager
def running(folder: Path, gitea_program: str) -> Iterator[Servers]:
    """Leaves the certificate authority and the client's SSH key in ``folder``."""
    create_authority(folder)
    with (
        tls_cluster(folder, {}, 4) as cluster,
        gitea(gitea_program, GITEA_SETTINGS, admin=True, tls=folder) as other,
    ):
        yield Servers(folder, cluster, other)


def _is_indexed(node: ClusterNode, name: str) -> bool:
    copy = node.data / f"{name}.git"
    return any(copy.glob("objects/pack/*.bitmap")) and is_sound(copy)
