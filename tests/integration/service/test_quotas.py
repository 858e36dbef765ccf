"""Quotas of repositories and owners."""

import asyncio
import json
from random import Random
from unittest.mock import AsyncMock

import pytest

from node.common.ports.errors import QuotaExceeded, ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.records.access.rules import AccessRefused
from node.service.write.command import Command
from node.service.write.quotas import QuotaService, stored_bytes
from tests.support.asgi import ask
from tests.support.cluster.harness import git
from tests.support.in_process.runtime import A, B, oid, push_to, simulated
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.lfs import file_of
from tests.unit.service.delivery.hook_cluster import ADA, BOB, HookCluster

WEB = RepositoryName("bob", "web")


async def fits(world, name, branch, node=A):
    """Pushes 10 kB, and returns whether the quota allowed it."""
    commands = [Command(f"refs/heads/{branch}", oid(0), oid(1))]
    pack = Random(branch).randbytes(10_000)
    outcome = await push_to(world[node].service, RepositoryName.parse(name), commands, pack, by=ADA)
    assert outcome.kind is OutcomeKind.COMMITTED or "quota exceeded" in outcome.reason, outcome
    return outcome.kind is OutcomeKind.COMMITTED


@simulated
async def test_all_repositories_of_an_owner_share_one_quota():
    async with HookCluster() as world:
        await world.make("bob/web", "bob/api", "bobby/web")
        await world.edit({"bob": {"quota_bytes": 39_000}})
        assert await fits(world, "bobby/web", "main")
        assert await fits(world, "bob/api", "main", B)
        await world.settle(2)
        assert (
            sum(await asyncio.gather(*(fits(world, "bob/web", number) for number in range(8)))) == 2
        )
        await world.settle(2)
        assert not await fits(world, "bob/api", "more", B)
        await world.drop("bob/api", permanent=True)
        assert await fits(world, "bob/web", "more")


@simulated
async def test_the_full_size_of_a_fork_counts_toward_the_quota():
    async with HookCluster() as world:
        await world.make("bob/web")
        await fits(world, "bob/web", "main")
        await world.edit({"bob": {"quota_bytes": 29_000}})
        for _ in range(2):  # repeating the request uses no additional quota
            forked = await world.service.forks.fork(
                WEB, RepositoryName("bob", "one"), by=BOB, key="same"
            )
            assert forked.outcome.kind is OutcomeKind.COMMITTED
        with pytest.raises(QuotaExceeded):
            await world.service.forks.fork(WEB, RepositoryName("bob", "two"), by=BOB, key=None)
        assert "bob/two" not in [
            each.name for each in await world.service.directory.repositories("", 10)
        ]


@simulated
async def test_only_a_cluster_admin_changes_a_quota():
    async with HookCluster() as world:
        await world.make("bob/web")
        group = {"kind": "group", "members": {"bob": "admin"}, "quota_bytes": 1}
        await world.edit(
            {"bob": {"quota_bytes": 1}, "bob/web": {"quota_bytes": 1}, "acme": group}, ADA
        )
        for patch in (
            {"bob": {"quota_bytes": 2}},
            {"acme": {"quota_bytes": None}},
            {"bob/web": None},
        ):
            with pytest.raises(AccessRefused):
                await world.edit(patch, BOB)
        await world.edit({"bob/web": {"public": True}}, BOB)
        assert (
            await world.service.names.delete(WEB, by=BOB, key=None)
        ).kind is OutcomeKind.COMMITTED


@pytest.mark.long
async def test_a_full_repository_accepts_deletions_but_no_new_data(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.create("root/web", {"a": "a"})
        for branch in ("old", "older"):
            await here.commit("root/web", {branch: "a"}, branch=branch)
        await here.create("other/web", {"b": "b"})

        async def push(*refs):
            return await asyncio.to_thread(
                git, "push", shell.remote("root/web"), *refs, cwd=here.client("other/web"), ok=False
            )

        used = json.loads((await shell.run("quota set root/web 1KiB --json")).out)["used_bytes"]
        assert (
            f"root/web uses {used / 1024:.4g} KiB of 1 KiB"
            in (await push("--atomic", "main:new", ":old")).err
        )
        assert "[deleted]" in (await push("main:new", ":old")).err
        assert (await push(":older")).code == 0

        lfs = "/root/web.git/info/lfs/objects"
        sha256 = file_of(b"logo").sha256
        headers = {
            "Host": "localhost",
            "Authorization": f"Bearer {shell.token}",
            "Content-Type": "application/vnd.git-lfs+json",
        }
        batch = json.dumps(
            {"operation": "upload", "objects": [{"oid": sha256, "size": 4}]}
        ).encode()
        answer = await ask(here.apps[A], "POST", f"{lfs}/batch", batch, headers)
        assert answer.json["objects"][0]["error"]["code"] == 413
        assert (await ask(here.apps[A], "PUT", f"{lfs}/{sha256}", b"logo", headers)).status == 413
        register = await here.cluster.read(A, RepositoryName("root", "web"))
        assert list(register.refs) == ["refs/heads/main"]
        assert stored_bytes(register) == used

        await shell.run(f"quota set root {used + 4}")
        await shell.run("quota set root/web none")
        assert (await ask(here.apps[A], "PUT", f"{lfs}/{sha256}", b"logo", headers)).status == 200
        assert (
            "uota exceeded: root uses"
            in (await shell.run("repo fork other/web root/fork", code=1)).err
        )
        assert "is not a size" in (await shell.run("quota set root lots", code=2)).err
        listed = json.loads((await shell.run("quota list --json")).out)
        assert listed == [{"name": "root", "used_bytes": used + 4, "quota_bytes": used + 4}]


async def test_a_quota_is_lifted_although_the_usage_is_unknown(tmp_path, capsys, monkeypatch):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.account("bob")
        await shell.run("quota set bob 1MiB")
        unknown = ReadUnavailable("storage usage is unknown")
        monkeypatch.setattr(QuotaService, "usage", AsyncMock(side_effect=unknown))
        ran = await shell.run("quota set bob none")
        assert "the quota of bob is now none" in ran.out
        assert "usage is unknown" in ran.err
        assert here.service.quotas.limits("bob") == {}
