"""python-semantic-release publishes a release through a node that has no copy of the repository."""

import os
import shutil
import subprocess
import sys

import pytest
import urllib3

from node.cli.client.rest import request
from tests.support.cluster.harness import git
from tests.support.cluster.lab import lab

OWN_FOLDER = f"{sys.prefix}/semantic-release/bin"
PROGRAM = shutil.which("semantic-release", path=OWN_FOLDER) or shutil.which("semantic-release")
PATH = f"{sys.prefix}/git/bin:{os.environ['PATH']}"
"""Its library for Git needs git 2.42, which is newer than that of Debian 12."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.loopback_only,
    pytest.mark.skipif(not PROGRAM, reason="it is not installed; run: make semantic-release"),
]

SETTINGS = """[tool.semantic_release]
build_command = "mkdir -p dist && echo built > dist/app-$NEW_VERSION.tar.gz"
allow_zero_version = false

[tool.semantic_release.remote]
type = "github"
domain = "{url}"
insecure = true
"""


def test_python_semantic_release_can_publish_a_release(tmp_path):
    with lab(nodes=4, access="tokens") as cluster:
        url = cluster.node(1).url
        assert request(url, "PATCH", "/access", body={"ada": {"kind": "user"}}).ok
        token = request(
            url, "POST", "/tokens", body={"for": "ada", "name": "ci", "may": "write"}
        ).body["token"]
        response = request(url, "GET", f"/repos/{cluster.create('ada/app')}/replicas")
        voters = {each["node_id"] for each in response.body["replicas"]}
        (url,) = (node.url for node in cluster.nodes if node.id not in voters)
        remote = f"{url}/ada/app.git"
        work = tmp_path / "app"
        git("init", "--initial-branch=main", str(work), cwd=tmp_path)
        (work / "pyproject.toml").write_text(SETTINGS.format(url=url))
        for words in (
            ("add", "."),
            ("commit", "-m", "feat: add a shopping cart"),
            ("remote", "add", "origin", remote),
        ):
            git(*words, cwd=work)
        git(
            "config",
            "credential.helper",
            f"!f() {{ echo username=ada; echo password={token}; }}; f",
            cwd=work,
        )
        git("push", "--set-upstream", "origin", "main", cwd=work)
        for command in ("version", "publish"):
            environment = {"PATH": PATH, "HOME": str(tmp_path), "GH_TOKEN": token}
            done = subprocess.run(
                [PROGRAM, command],
                cwd=work,
                env=environment,
                capture_output=True,
                text=True,
                timeout=120,
            )
            assert done.returncode == 0, done.stderr
        release = request(url, "GET", "/api/v3/repos/ada/app/releases/latest").body
        assert release["tag_name"] == "v1.0.0"
        assert "Initial Release" in release["body"]
        (asset,) = release["assets"]
        answer = urllib3.request(
            "GET", asset["browser_download_url"], headers={"Authorization": f"Bearer {token}"}
        )
        assert asset["name"] == "app-1.0.0.tar.gz"
        assert answer.data == b"built\n"
