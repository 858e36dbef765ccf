"""Installs Octokit from npm, and runs ``octokit.mjs`` on a new cluster:
``python -m tests.longruns.clients.octokit``."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from node.cli.client.rest import request
from tests.support.cluster.harness import git
from tests.support.cluster.lab import lab

PACKAGE = "@octokit/rest@22"


def main():
    with tempfile.TemporaryDirectory() as folder, lab(access="tokens") as cluster:
        subprocess.run(
            ["npm", "install", "--prefix", folder, "--ignore-scripts", "--no-audit", PACKAGE],
            check=True,
        )
        url = cluster.node(1).url
        assert request(url, "PATCH", "/access", body={"octo": {"kind": "user", "admin": True}}).ok
        token = request(
            url, "POST", "/tokens", body={"for": "octo", "name": "test", "may": "all"}
        ).body["token"]
        script = shutil.copy(Path(__file__).with_suffix(".mjs"), folder)
        subprocess.run(
            ["node", script], env=os.environ | {"URL": url, "TOKEN": token}, check=True, timeout=120
        )
        git("clone", f"{cluster.node(2).url}/octo/web.git", cwd=Path(folder))
        git("fsck", "--strict", cwd=Path(folder, "web"))
        assert Path(folder, "web/d/a b.txt").read_text() == "two"
        assert len(list(Path(folder, "web/many").iterdir())) == 50


if __name__ == "__main__":
    main()
