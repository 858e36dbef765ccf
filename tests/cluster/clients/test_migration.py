"""Migrates an organization from a real Gitea, changes it there, and migrates it again. Clones,
wikis and the files of releases then work without Gitea."""

import json
import os
import shutil
import sys
from base64 import b64encode
from datetime import datetime
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest
import urllib3

from node.cli.client.rest import request
from tests.support.cluster.gitea import Gitea, gitea
from tests.support.cluster.harness import Cluster, Work, git, refs_of
from tests.support.values.lfs import FILTER
from tests.support.values.ssh import need
from tests.support.waiting import wait

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.long]

REPOSITORIES = max(3, int(os.environ.get("GITQUORUM_TEST_REPOSITORIES", "20")))
SETTINGS = "LFS_START_SERVER = true\n[api]\nMAX_RESPONSE_ITEMS = 2"
"""Limits Gitea's page size, so that even three repositories need two pages."""


def call(server: Gitea, method: str, path: str, **body: object) -> Any:
    headers = {"Authorization": f"token {server.token}"}
    answer = urllib3.request(
        method, f"{server.url}/api/v1{path}", json=body or None, headers=headers, timeout=60
    )
    assert answer.status in (200, 201, 204), answer.data
    return answer.json() if answer.data else None


class Releases:
    """Makes releases in Gitea, and remembers the checksums of their files."""

    def __init__(self, server: Gitea, name: str) -> None:
        self._server = server
        self._path = f"/repos/{name}/releases"
        self._releases: dict[str, Any] = {}
        self._assets: dict[tuple[str, str], int] = {}
        self.checksums: dict[tuple[str, str], str] = {}

    def create(self, tag: str, *files: str, **fields: object) -> None:
        fields |= {
            "tag_name": tag,
            "name": f"Release {tag}",
            "body": f"Notes for {tag}",
            "target_commitish": "trunk",
        }
        self._releases[tag] = call(self._server, "POST", self._path, **fields)
        for file in files:
            self.upload(tag, file)

    def edit(self, tag: str, **fields: object) -> None:
        call(self._server, "PATCH", self._at(tag), **fields)

    def delete(self, tag: str) -> None:
        call(self._server, "DELETE", self._at(tag))
        del self._releases[tag]
        self.checksums = {key: value for key, value in self.checksums.items() if key[0] != tag}

    def upload(self, tag: str, file: str) -> None:
        """A file that replaces another has the same name and size."""
        if (tag, file) in self._assets:
            call(self._server, "DELETE", f"{self._at(tag)}/assets/{self._assets[tag, file]}")
        url = f"{self._server.url}/api/v1{self._at(tag)}/assets?name={file}"
        content = os.urandom(300_000)
        headers = {"Authorization": f"token {self._server.token}"}
        answer = urllib3.request(
            "POST", url, fields={"attachment": (file, content)}, headers=headers, timeout=60
        )
        self._assets[tag, file] = answer.json()["id"]
        self.checksums[tag, file] = sha256(content).hexdigest()

    def described(self) -> dict[str, tuple[object, ...]]:
        return {tag: described(call(self._server, "GET", self._at(tag))) for tag in self._releases}

    def _at(self, tag: str) -> str:
        return f"{self._path}/{self._releases[tag]['id']}"


def described(release: Any) -> tuple[object, ...]:
    times = (release["created_at"], *([] if release["draft"] else [release["published_at"]]))
    fields = (release[name] for name in ("name", "body", "draft", "prerelease"))
    return *fields, release["author"]["login"], *map(datetime.fromisoformat, times)


def has_commits(server: Gitea, name: str) -> bool:
    return not call(server, "GET", f"/repos/{name}")["empty"]


def write_page(server: Gitea, name: str, title: str) -> None:
    call(
        server,
        "POST",
        f"/repos/{name}/wiki/new",
        title=title,
        content_base64=b64encode(name.encode()).decode(),
    )


def download(url: str, token: str) -> bytes:
    headers = {
        "Authorization": f"Bearer {token}",
        "Accept": "application/octet-stream" if "/assets/" in url else "*/*",
    }
    answer = urllib3.request("GET", url, headers=headers, timeout=60)
    assert answer.status == 200, answer.data
    return answer.data


def with_token(url: str, token: str) -> str:
    return url.replace("://", f"://x:{token}@")


def add_large_file(work: Work, name: str) -> bytes:
    content = os.urandom(50_000)
    (work.path / name).write_bytes(content)
    work.git("add", ".")
    work.git("commit", "-q", "-m", name)
    return content


@pytest.mark.timeout(1200)
def test_an_organization_is_migrated_from_gitea_and_later_updated(tmp_path: Path) -> None:
    need("git-lfs")
    program = shutil.which("gitea") or shutil.which("gitea", path=Path(sys.prefix, "gitea", "bin"))
    if not program:
        pytest.skip("Gitea is not installed; run: make gitea")
    names = [f"acme/r{number}" for number in range(REPOSITORIES)]
    private = set(names[1::3])
    archived = set(names[2::3])
    works = {name: Work.init(tmp_path / name.replace("/", "-")) for name in names}
    files: dict[str, dict[str, bytes]] = {name: {} for name in names}
    cluster = Cluster(
        tmp_path / "cluster",
        "direct",
        None,
        settings={"GITQUORUM_ACCESS": "tokens", "LOGNAME": "ada"},
    )
    try:
        cluster.up()
        with gitea(program, SETTINGS) as old:
            call(old, "POST", "/orgs", username="acme")
            # Its wiki is switched on, but has no page.
            call(old, "POST", "/orgs/acme/repos", name="tickets", private=True)
            call(old, "PATCH", "/repos/acme/tickets", has_code=False)
            call(old, "POST", "/repos/acme/tickets/issues", title="Move")
            releases = {name: Releases(old, name) for name in names}
            for name, work in works.items():
                settings = {
                    "private": name in private,
                    "description": f"About {name}",
                    "default_branch": "trunk",
                }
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
                wait(partial(has_commits, old, name), 60, "Gitea has processed the push")
                releases[name].create("v0.1", "app.zip")
                releases[name].create("v0.2", "app.zip", "app.tar.gz")
                releases[name].create("v0.3", "app.zip", draft=True)
                write_page(old, name, "Home")
                call(old, "PUT", f"/repos/{name}/topics", topics=["old", "kept"])
                if name in archived:
                    call(old, "PATCH", f"/repos/{name}", archived=True)

            def move(*options: str) -> dict[str, int]:
                environment = {
                    "GITQUORUM_SOURCE_TOKEN": old.token,
                    "XDG_CACHE_HOME": str(tmp_path / "cache"),
                }
                ran = cluster.cli(
                    "repo",
                    "import",
                    "--all",
                    f"{old.url}/acme",
                    "--json",
                    *options,
                    env=environment,
                    timeout_s=600,
                )
                assert old.token not in ran.said
                for each in ran.json()["repositories"]:
                    if (name := each["repo_id"]) in files:
                        assert each["comparison"]["large_files"]["equal"] == len(files[name])
                        assert each["comparison"]["release_files"]["equal"] == len(
                            releases[name].checksums
                        )
                counted = {
                    kind: total["count"]
                    for kind, total in ran.json()["left_behind"].items()
                    if not total["uncounted_in"]
                }
                assert counted == {"issues": 1, "pull_requests": 0}
                return ran.json()["counts"]

            def versions() -> dict[str, int]:
                listed = cluster.cli("repo", "list", "--owner", "acme", "--json").json()
                return {each["repo_id"]: each["version"] for each in listed}

            assert move("--public") == {"imported": 2 * REPOSITORIES, "skipped": 1}
            for name, work in works.items():
                call(old, "PATCH", f"/repos/{name}", archived=False)
                files[name]["later.psd"] = add_large_file(work, "later.psd")
                work.git("tag", "-a", "-m", "v1", "v1")
                work.git("branch", "-D", "obsolete")
                work.git("push", "origin", "topic", "v1", ":obsolete")
                releases[name].edit("v0.2", body="Corrected notes")
                releases[name].upload("v0.2", "app.zip")
                releases[name].edit("v0.3", draft=False, prerelease=True)
                # Gitea may still be recording the pushed tag v1.
                releases[name].create("v1.1", "app.zip")
                releases[name].create("v2", "app.zip", draft=True)
                releases[name].delete("v0.1")
                work.git("fetch", "-q", "--tags", "origin")
                write_page(old, name, "Later")
                call(old, "PUT", f"/repos/{name}/topics", topics=["kept", "new"])
                call(old, "PATCH", f"/repos/{name}", archived=name in archived)
            assert move("--update", "--prune") == {"updated": 2 * REPOSITORIES, "skipped": 1}
            before = versions()
            assert move("--update") == {"unchanged": 2 * REPOSITORIES, "skipped": 1}
            assert versions() == before
            expected = {name: releases[name].described() for name in names}
            latest = {
                name: call(old, "GET", f"/repos/{name}/releases/latest")["tag_name"]
                for name in names
            }

        token = cluster.cli("token", "create", "check", "--may", "all").out.strip()
        records = request(
            cluster.url(1),
            "GET",
            "/access?limit=1000",
            headers={"Authorization": f"Bearer {token}"},
        ).body
        for name, work in works.items():
            record = records["records"][name]
            assert record["about"] == f"About {name}"
            assert record.get("archived", False) == (name in archived)
            assert git("ls-remote", cluster.url(2, name), cwd=tmp_path, ok=False).code == (
                128 if name in private else 0
            )
            url = with_token(cluster.url(2, name), token)
            clone = Work(tmp_path / f"{work.path.name}-clone")
            there = {
                ref: oid for ref, oid in work.refs().items() if not ref.startswith("refs/remotes/")
            }
            assert refs_of(git("ls-remote", url, cwd=tmp_path).out) == there
            git("clone", "-q", url, str(clone.path), cwd=tmp_path, **FILTER)
            assert clone.git("branch", "--show-current").out == "trunk\n"
            clone.git("lfs", "fetch", "--all")
            clone.git("checkout", "-q", "topic", **FILTER)
            clone.git("fsck", "--strict")
            clone.git("lfs", "fsck", **FILTER)
            cloned = {path.name: path.read_bytes() for path in clone.path.glob("*.psd")}
            assert cloned == files[name]

            assert record["topics"] == ["kept", "new"]
            api = f"{cluster.url(3)}/api/v3/repos/{name}/releases"
            copied = {each["tag_name"]: each for each in json.loads(download(api, token))}
            assert {tag: described(each) for tag, each in copied.items()} == expected[name]
            assert json.loads(download(f"{api}/latest", token))["tag_name"] == latest[name]
            urls = {
                (tag, it["name"]): it["url"]
                for tag, each in copied.items()
                for it in each["assets"]
            }
            assert {
                key: sha256(download(url, token)).hexdigest() for key, url in urls.items()
            } == releases[name].checksums

            wiki = cluster.url(2, f"{name}.wiki")
            pages = tmp_path / f"{work.path.name}-wiki"
            assert git("ls-remote", wiki, cwd=tmp_path, ok=False).code == (
                128 if name in private else 0
            )
            git("clone", "-q", with_token(wiki, token), str(pages), cwd=tmp_path)
            assert {path.name: path.read_text() for path in pages.glob("*.md")} == {
                "Home.md": name,
                "Later.md": name,
            }
    finally:
        cluster.close()
