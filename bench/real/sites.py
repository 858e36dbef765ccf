"""Servers that are set up as in production: three nodes with TLS, mutual TLS and SSH, and one bare
server with nginx and sshd.

One certificate authority, in the benchmark's folder, issues all their certificates.
"""

import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import cycle
from pathlib import Path
from typing import Protocol

import urllib3

from bench.real.servers import with_password
from node.cli.deploy.local.home import SSH_ABOVE
from tests.support.cluster.backend import Backend, http_backend, sshd
from tests.support.cluster.tls_cluster import HOST, TlsCluster, tls_cluster

LFS_JSON = "application/vnd.git-lfs+json"


@dataclass(frozen=True, slots=True)
class Urls:
    """A repository's URL on each node that clients use."""

    https: Sequence[str]
    ssh: Sequence[str]


@dataclass(frozen=True, slots=True)
class LargeFile:
    path: Path
    sha256: str


class Site(Protocol):
    @property
    def pids(self) -> Sequence[int]:
        """The process IDs of its nodes."""

    def create(self, name: str, source: Path | None = None) -> Urls:
        """Creates a repository, which is empty or a copy of ``source``."""

    def transfer(self, name: str, operation: str, file: LargeFile) -> list[str]:
        """Returns the arguments with which curl does this ``upload`` or ``download`` in a
        repository."""


@dataclass(frozen=True, slots=True)
class BareSite:
    backend: Backend
    ssh_url: str
    pids: Sequence[int] = ()

    def create(self, name: str, source: Path | None = None) -> Urls:
        if source:
            shutil.copytree(source, self.backend.root / f"{name}.git")
        else:
            self.backend.create(name)
        return Urls([f"{self.backend.url}/{name}.git"], [f"{self.ssh_url}/{name}.git"])

    def transfer(self, name: str, operation: str, file: LargeFile) -> list[str]:
        """nginx takes no uploads, so both operations are downloads."""
        served = self.backend.root / "static" / file.sha256
        if not served.is_symlink():
            served.parent.mkdir(exist_ok=True)
            served.symlink_to(file.path)
        return [f"{self.backend.url}/static/{file.sha256}"]


@contextmanager
def bare(folder: Path, workers: int, public_key: str) -> Iterator[BareSite]:
    """Runs nginx, and also sshd if a key is given."""
    with ExitStack() as stack:
        backend = stack.enter_context(http_backend(folder / "bare-site", workers, tls=folder))
        yield BareSite(
            backend, stack.enter_context(sshd(backend, public_key)) if public_key else ""
        )


class ClusterSite:
    def __init__(self, cluster: TlsCluster, token: str, used: int) -> None:
        self._cluster = cluster
        self._token = token
        self._nodes = cluster.nodes[:used]
        self._urls = cycle(node.url for node in self._nodes)
        self.pids = list(cluster.pids.values())

    def create(self, name: str, source: Path | None = None) -> Urls:
        name = self._full(name)
        self._cluster.command("repo", *(("import", str(source)) if source else ("create",)), name)
        return Urls(
            [with_password(f"{node.url}/{name}.git", self._token) for node in self._nodes],
            [f"ssh://git@{HOST}:{node.port + SSH_ABOVE}/{name}.git" for node in self._nodes],
        )

    def transfer(self, name: str, operation: str, file: LargeFile) -> list[str]:
        signed_in = urllib3.make_headers(basic_auth=f"bench:{self._token}")
        answer = self._cluster.https.request(
            "POST",
            f"{next(self._urls)}/{self._full(name)}.git/info/lfs/objects/batch",
            json={
                "operation": operation,
                "objects": [{"oid": file.sha256, "size": file.path.stat().st_size}],
            },
            headers={"Accept": LFS_JSON, "Content-Type": LFS_JSON, **signed_in},
        )
        assert answer.status == 200, answer.data
        action = answer.json()["objects"][0]["actions"][operation]
        headers = [
            word
            for key, value in (action.get("header") or signed_in).items()
            for word in ("-H", f"{key}: {value}")
        ]
        return [
            *headers,
            *(["--upload-file", str(file.path)] if operation == "upload" else []),
            action["href"],
        ]

    def _full(self, name: str) -> str:
        return f"bench/{name}-through-{len(self._nodes)}"


@contextmanager
def cluster(folder: Path, environment: Mapping[str, str]) -> Iterator[Callable[[int], ClusterSite]]:
    """Runs three nodes with these additional variables.
    Yields a function that builds the site for clients that use N nodes."""
    with tls_cluster(folder, environment) as made:
        token = made.command("user", "add", "bench", "--admin")["token"]
        made.command("key", "add", str(folder / "id.pub"), "--user", "bench", "--name", "desk")
        yield lambda used: ClusterSite(made, token, used)
