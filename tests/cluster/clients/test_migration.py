"""Migrates an organization from a real Gitea, changes it in Gitea, and migrates it again. Clones then work without Gitea."""

import os
import shutil
import sys
from pathlib import Path

import pytest
import urllib3

from node.command.client import request
from tests.support.cluster.gitea import Gitea, gitea
from tests.support.cluster.harness import Cluster, Work, git, refs_of
from tests.support.values.lfs import FILTER
from tests.support.values.ssh import need

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.long]

REPOSITORIES = max(3, int(os.environ.get("GITQUORUM_TEST_REPOSITORIES", "20")))
SETTINGS = "LFS_START_SERVER = true\n[api]\nMAX_RESPONSE_ITEMS = 2"
"""Limits Gitea's page size, so that even three repositories need two pages."""


def call(server: Gitea, method: str, path: str, **body: object) -> None:
    headers = {"Authorization": f"token {server.token}"}
    answer = urllib3.request(method, f"{server.url}/api/v1{path}", json=body, headers=headers, timeout=60)
    assert answer.status in (200, 201), answer.data


def with_token(url: str, token: str) -> str:
    return url.replace("://", f"://x:{token}@")


def add_large_file(work: Work, name: str) -> bytes:
    (work.path / name).write_bytes(content := os.urandom(50_000))
    work.git("add", ".")
    work.git("commit", "-q", "-m", name)
    return content


@pytest.mark.timeout(1200)
def test_an_organization_is_migrated_from_gitea_and_later_updated(tmp_path: Path) -> None:
    need("git-lfs")
    if not (program := shutil.which("gitea") or shutil.which("gitea", path=Path(sys.prefix, "gitea", "bin"))):
        pytest.skip("Gitea is not installed; run: make gitea")
    names = [f"acme/r{number}" for number in range(REPOSITORIES)]
    private, archived = set(names[1::3]), set(names[2::3])
    works = {name: Work.init(tmp_path / name.replace("/", "-")) for name in names}
    files: dict[str, dict[str, bytes]] = {name: {} for name in names}
    cluster = Cluster(tmp_path / "cluster", "direct", None, settings={"GITQUORUM_ACCESS": "tokens", "LOGNAME": "ada"})
    try:
        cluster.up()
        with gitea(program, SETTINGS) as old:
            call(old, "POST", "/orgs", username="acme")
            for name, work in works.items():
                settings = {"private": name in private, "description": f"About {name}", "default_branch": "trunk"}
                call(old, "POST", "/orgs/acme/repos", name=name.removeprefix("acme/"), **settings)
                work.git("remote", "add", "origin", with_token(f"{old.url}/{name}.git", old.token))
                work.git("lfs", "install", "--local")
                work.git("lfs", "track", "*.psd")
                work.git("checkout", "-q", "-b", "trunk")
                files[name]["logo.psd"] = add_large_file(work, "logo.psd")
                work.git("branch", "obsolete")
                work.git("push", "origin", "trunk")
                work.git("checkout", "-q", "-b", "topic")
                files[name]["topic.psd"] = add_large_file(work, "topic.psd")
                work.git("push", "origin", "topic", "obsolete")
                if name in archived:
                    call(old, "PATCH", f"/repos/{name}", archived=True)

            def move(*options: str) -> dict[str, int]:
                environment = {"GITQUORUM_SOURCE_TOKEN": old.token, "XDG_CACHE_HOME": str(tmp_path / "cache")}
                ran = cluster.cli(
                    "repo", "import", "--all", f"{old.url}/acme", "--json", *options, env=environment, timeout_s=600
                )
                assert old.token not in ran.said
                for each in ran.json()["repositories"]:
                    assert each["comparison"]["large_files"]["equal"] == len(files[each["repo_id"]])
                return ran.json()["counts"]

            assert move() == {"imported": REPOSITORIES}
            for name, work in works.items():
                call(old, "PATCH", f"/repos/{name}", archived=False)
                files[name]["later.psd"] = add_large_file(work, "later.psd")
                work.git("tag", "-a", "-m", "v1", "v1")
                work.git("branch", "-D", "obsolete")
                work.git("push", "origin", "topic", "v1", ":obsolete")
                call(old, "PATCH", f"/repos/{name}", archived=name in archived)
            assert move("--update", "--prune") == {"updated": REPOSITORIES}
            assert move("--update") == {"unchanged": REPOSITORIES}

        token = cluster.cli("token", "create", "check", "--may", "all").out.strip()
        records = request(cluster.url(1), "GET", "/access?limit=1000", headers={"Authorization": f"Bearer {token}"}).body
        for name, work in works.items():
            record = records["records"][name]
            assert (record["about"], record.get("archived", False)) == (f"About {name}", name in archived)
            assert git("ls-remote", cluster.url(2, name), cwd=tmp_path, ok=False).code == (128 if name in private else 0)
            url, clone = with_token(cluster.url(2, name), token), Work(tmp_path / f"{work.path.name}-clone")
            there = {ref: oid for ref, oid in work.refs().items() if not ref.startswith("refs/remotes/")}
            assert refs_of(git("ls-remote", url, cwd=tmp_path).out) == there
            git("clone", "-q", url, str(clone.path), cwd=tmp_path, **FILTER)
            assert clone.git("branch", "--show-current").out == "trunk\n"
            clone.git("lfs", "fetch", "--all")
            clone.git("checkout", "-q", "topic", **FILTER)
            clone.git("fsck", "--strict")
            clone.git("lfs", "fsck", **FILTER)
            assert {path.name: path.read_bytes() for path in clone.path.glob("*.psd")} == files[name]
    finally:
        cluster.close()
