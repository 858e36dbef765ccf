"""Gitea as the target of mirrors: with TLS and Git LFS, behind the proxy."""

import secrets
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

import urllib3

from tests.longruns.mirrors.order import Write
from tests.longruns.mirrors.proxy import HOST, Proxy
from tests.support.cluster.gitea import Gitea, gitea
from tests.support.cluster.harness import git, refs_of
from tests.support.values.certificates import certify

SETTINGS = """
PROTOCOL = https
ROOT_URL = https://{authority}/
CERT_FILE = {certificate}
KEY_FILE = {key}
LFS_START_SERVER = true
"""
RECORDER = """#!/bin/sh
if [ "$1" = committed ]; then cat >> writes; else cat > /dev/null; fi
"""
"""A ``reference-transaction`` hook. Unlike a reflog, its record outlives a deleted ref."""


class GiteaHost:
    def __init__(self, server: Gitea, origin: str, certificate: Path) -> None:
        self.server = server
        self.origin = origin
        self.certificate = certificate

    def url(self, name: str) -> str:
        return f"{self.origin}/{name}.git"

    def add_owner(self, owner: str) -> None:
        self.call("POST", "/orgs", username=owner)

    def create(self, name: str) -> None:
        owner, _, short = name.partition("/")
        self.call("POST", f"/orgs/{owner}/repos", name=short, private=True)

    def new_token(self, label: str = "") -> str:
        label = label or secrets.token_hex(4)
        made = self.call("POST", "/users/bench/tokens", name=label, scopes=["write:repository"])
        return made["sha1"]

    def revoke(self, label: str) -> None:
        self.call("DELETE", f"/users/bench/tokens/{label}")

    def refs(self, name: str) -> dict[str, str]:
        """Reads the disk, so that the proxy sees no connection."""
        listing = git("--git-dir", str(self._bare(name)), "show-ref", cwd=Path("/"), ok=False)
        assert not listing.err, listing.err
        return refs_of(listing.out)

    def record_writes(self, name: str) -> None:
        hook = self._bare(name) / "hooks" / "reference-transaction"
        hook.write_text(RECORDER)
        hook.chmod(0o755)

    def writes(self, name: str) -> list[Write]:
        """Omits what git also reports: ``HEAD``, and its checks of the packed refs."""
        lines = (line.split() for line in (self._bare(name) / "writes").read_text().splitlines())
        return [Write(ref, old, new) for old, new, ref in lines if ref != "HEAD" and old != new]

    def call(self, method: str, path: str, **body: object) -> Any:
        headers = urllib3.make_headers(basic_auth=f"bench:{self.server.password}")
        with urllib3.HTTPSConnectionPool(
            "127.0.0.1", self.server.port, ca_certs=str(self.certificate), server_hostname=HOST
        ) as pool:
            answer = pool.request(
                method, f"/api/v1{path}", json=body or None, headers=headers, timeout=60
            )
        assert answer.status in (200, 201, 204), (path, answer.status, answer.data)
        return answer.json() if answer.data else None

    def _bare(self, name: str) -> Path:
        return self.server.folder / "data" / "gitea-repositories" / f"{name}.git"


@contextmanager
def gitea_host(program: str, proxy: Proxy) -> Iterator[GiteaHost]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        certificate, key = certify(folder, timedelta(days=2), HOST)
        # Gitea may run as another user.
        for path, mode in ((folder, 0o755), (certificate, 0o644), (key, 0o644)):
            path.chmod(mode)
        settings = SETTINGS.format(authority=proxy.authority, certificate=certificate, key=key)
        with gitea(program, settings) as server:
            proxy.upstream_port = server.port
            yield GiteaHost(server, f"https://{proxy.authority}", certificate)
