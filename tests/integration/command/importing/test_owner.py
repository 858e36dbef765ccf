"""Tests ``gitquorum repo import --all`` with a real node and a mock Gitea API. The source repositories are local folders."""

import json
import os
from contextlib import asynccontextmanager

import pytest

from node.command.local.git_credentials import environment
from node.command.repo.importing.hosts.mover import Mover
from tests.support.cluster.harness import Work
from tests.support.fakes.canned_server import Server, answering
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

pytestmark = pytest.mark.slow


class Migration:
    def __init__(self, host, here, shell, folder):
        self.host, self.here, self.shell, self._folder = host, here, shell, folder
        self.listed = {}

    def add(self, name, *, anonymous=False, **fields):
        self.describe(name, anonymous=anonymous, **fields)
        work = Work.init(self._folder / f"{name}.git")
        work.commit()
        return work

    def describe(self, name, *, anonymous=False, **fields):
        self.listed[name] = {"full_name": f"acme/{name}", "private": False, **fields}
        self.host.answer("GET /api/v1/orgs/acme/repos?limit=50", 200, list(self.listed.values()))
        kind = {"Content-Type": "application/x-git-upload-pack-advertisement"}
        self.host.answer(f"GET /acme/{name}.git/info/refs?service=git-upload-pack", 200 if anonymous else 401, b"", **kind)

    async def run(self, options="", code=0):
        printed = await self.shell.run(f"repo import --all {self.host.url}/acme {options} --json", code=code)
        self.found = {each["repo_id"].partition("/")[2]: each for each in json.loads(printed.out)["repositories"]}
        return {name: each["result"] for name, each in self.found.items()}

    async def records(self):
        found = (await self.shell.rest("GET", "/access")).body["records"]
        return {name: record for name, record in found.items() if "/" in name}


@asynccontextmanager
async def migration(folder, capsys, monkeypatch):
    with answering(Server()) as host:
        (sources := folder / "sources").mkdir()
        variables = environment([(f"url.{sources}/.insteadOf", f"{host.url}/acme/")], os.environ)
        for name, value in (variables | {"GITQUORUM_SOURCE_TOKEN": "secret", "XDG_CACHE_HOME": str(folder / "cache")}).items():
            monkeypatch.setenv(name, value)
        async with site(folder / "site") as here, terminal(here, capsys) as shell:
            yield Migration(host, here, shell, sources)


async def test_a_repeated_import_copies_only_the_remaining_repositories(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        move.add("open", anonymous=True, description="long\n" * 80)
        move.add("behind-sign-in", archived=True)
        move.describe("late")
        move.describe("yarn.lock")
        results = await move.run("team", code=1)
        assert results == {"open": "imported", "behind-sign-in": "imported", "late": "failed", "yarn.lock": "refused"}
        assert move.found["open"]["comparison"]["refs"] == {"source": 1, "equal": 1, "differing": [], "only_here": []}
        about = ("long " * 80)[:349] + "…"
        assert await move.records() == {
            "team/open": {"about": about, "public": True},
            "team/behind-sign-in": {"archived": True},
        }

        del move.listed["yarn.lock"]
        move.add("late")
        assert await move.run("team") == {"open": "unchanged", "behind-sign-in": "unchanged", "late": "imported"}


async def test_an_update_makes_repositories_private_but_never_public(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        closing = move.add("closing", anonymous=True)
        move.add("opening")
        await move.run()
        closing.commit("confidential")
        move.describe("closing", private=True)
        move.describe("opening", anonymous=True)
        printed = await move.shell.run(f"repo import --all {move.host.url}/acme --update")
        assert "gitquorum repo edit acme/opening --public" in printed.out
        assert "updated: 1, unchanged: 1" in printed.out
        assert not any(record.get("public") for record in (await move.records()).values())


async def test_other_repositories_of_the_same_name_are_left_alone(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        await move.here.create("acme/closed", {"a": "b"}, about="ours")
        await move.here.create("acme/open", public=True)
        await move.here.create("acme/former")
        await move.shell.run("repo rename acme/former acme/present")
        before = await move.records()
        move.add("closed", anonymous=True, description="theirs")
        move.add("open")
        move.describe("former")
        assert await move.run(code=1) == {"closed": "failed", "open": "failed", "former": "refused"}
        del move.listed["open"]
        move.describe("former")
        assert await move.run("--update --prune", code=1) == {"closed": "failed", "former": "refused"}
        assert "no commit in common" in move.found["closed"]["problem"]
        assert await move.records() == before
        assert (await move.shell.rest("GET", "/repos/acme/open/refs")).body["refs"] == []


async def test_the_final_comparison_detects_a_changed_source(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        work, run = move.add("busy"), Mover.run
        monkeypatch.setattr(Mover, "run", lambda *arguments: (run(*arguments), work.commit("meanwhile")))
        assert await move.run(code=1) == {"busy": "differs"}
        assert move.found["busy"]["comparison"]["refs"]["differing"] == ["refs/heads/main"]
        assert "--update" in move.found["busy"]["problem"]


async def test_wrong_arguments_are_refused_before_the_source_is_contacted(tmp_path, capsys, monkeypatch):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        for wrong in ("--all {} acme/web", "--all {} --prune", "--all {} --jobs 0", "{}", "{} acme/web --jobs 2"):
            await move.shell.run(f"repo import {wrong.format(f'{move.host.url}/acme')}", code=2)
        assert move.host.asked == []
