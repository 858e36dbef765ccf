"""A mock of GitHub's, Gitea's or GitLab's API for ``repo import --all``, beside a real node.
Git reads local folders."""

import json
import os
import threading
from contextlib import asynccontextmanager
from urllib.parse import quote

from node.cli.client.git import settings_environment
from node.cli.importing.hosts.api import SourceApi
from tests.support.cluster.harness import Work
from tests.support.fakes.canned_server import Server, answering
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

LISTS = {
    "gitea": "/api/v1/orgs/acme/repos",
    "github": "/api/v3/orgs/acme/repos",
    "gitlab": "/api/v4/groups/acme/projects",
}
REPOSITORIES = {
    "gitea": "/api/v1/repos/acme/",
    "github": "/api/v3/repos/acme/",
    "gitlab": "/api/v4/projects/acme%2F",
}
ADVERTISEMENT = {"Content-Type": "application/x-git-upload-pack-advertisement"}


class Waits(threading.Event):
    """Records each wait instead of sleeping."""

    def __init__(self):
        super().__init__()
        self.seconds = []

    def wait(self, timeout=None):
        self.seconds.append(timeout)
        return self.is_set()


class Migration:
    def __init__(self, host, here, shell, folder, product):
        self.host = host
        self.here = here
        self.shell = shell
        self._folder = folder
        self._product = product
        self.listed = {}
        self._paths = {}
        self._advertised = {}
        host.otherwise = self._answer

    def add(self, name, **fields):
        work = self.add_empty(name, **fields)
        work.commit()
        return work

    def add_empty(self, name, **fields):
        self.describe(name, **fields)
        return Work.init(self._folder / f"{name}.git")

    def add_wiki(self, name, *, anonymous=False):
        work = Work.init(self._folder / f"{name}.wiki.git")
        work.commit()
        self.advertise(f"{name}.wiki", anonymous=anonymous)
        return work

    def describe(self, name, *, anonymous=False, **fields):
        path = {"path_with_namespace" if self._product == "gitlab" else "full_name": f"acme/{name}"}
        self.listed[name] = {**path, "private": False, **fields}
        self.advertise(name, anonymous=anonymous)

    def advertise(self, name, *, anonymous=False, refs=True, status=200):
        body = (
            b"001e# service=git-upload-pack\n0000"
            + (b"003d" + b"a" * 40 + b" refs/heads/main\n0000") * refs
        )
        self._advertised[f"/acme/{name}.git/info/refs"] = anonymous, (status, body, ADVERTISEMENT)

    def answer(self, name, path, body, status=200, **headers):
        """Sets the answer for a path below a repository's API. A path without a query matches any
        query."""
        self._paths[REPOSITORIES[self._product] + quote(name, safe="") + path] = (
            status,
            body,
            headers,
        )

    async def run(self, options="", code=0):
        printed = await self.shell.run(
            f"repo import --all {self.host.url}/acme {options} --json", code=code
        )
        self.result = json.loads(printed.out)
        self.found = {
            each["repo_id"].partition("/")[2]: each for each in self.result["repositories"]
        }
        return {name: each["result"] for name, each in self.found.items()}

    async def records(self):
        found = (await self.shell.rest("GET", "/access")).body["records"]
        for record in found.values():
            record.pop("imported", None)  # digests, which are no settings
        return {name: record for name, record in found.items() if "/" in name}

    def _answer(self, asked):
        path = asked.path.partition("?")[0]
        if path == LISTS[self._product]:
            return 200, list(self.listed.values()), {}
        if path in self._advertised:
            anonymous, answer = self._advertised[path]
            return answer if anonymous or "Authorization" in asked.headers else (401, b"", {})
        return (
            self._paths.get(asked.path)
            or self._paths.get(path)
            or (404, {"message": "Not Found"}, {})
        )


@asynccontextmanager
async def migration(folder, capsys, monkeypatch, product="gitea", **settings):
    monkeypatch.setattr(SourceApi, "pause", lambda *_: None)
    with answering(Server()) as host:
        sources = folder / "sources"
        sources.mkdir()
        variables = settings_environment(
            [(f"url.{sources}/.insteadOf", f"{host.url}/acme/")], os.environ
        )
        for name, value in (
            variables
            | {"GITQUORUM_SOURCE_TOKEN": "secret", "XDG_CACHE_HOME": str(folder / "cache")}
        ).items():
            monkeypatch.setenv(name, value)
        async with site(folder / "site", **settings) as here, terminal(here, capsys) as shell:
            yield Migration(host, here, shell, sources, product)
