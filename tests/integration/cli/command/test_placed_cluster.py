"""Tests ``backup``, ``restore``, ``verify``, ``repair`` and ``dataloss`` when no single node stores
all repositories."""

import asyncio
import json
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from node.cli.client.rest import acting_with
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.dataloss import _stored_refs
from tests.support.cluster.harness import git
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import MAIN
from tests.support.in_process.site import site
from tests.support.in_process.terminal import Terminal, terminal

pytestmark = pytest.mark.slow


@pytest.fixture
async def placed(tmp_path, capsys):
    """Yields the site, a terminal and the branch tips. The terminal's node lacks acme/site.
    The name acme/web is reused."""
    with capture_logs():
        async with forwarding_site(tmp_path) as here:
            token = (await here.account("ada", admin=True)).token
            tips = {
                new: await here.create(old, {"name": old}, about=new)
                for old, new in (("acme/web", "acme/Site"), ("acme/next", "acme/web"))
            }
            await here.create("acme/gone")
            shell = Terminal(here.url((await here.places("acme/web"))[0]), token, tmp_path, capsys)
            for line in (
                "rename acme/web acme/Site",
                "rename acme/next acme/web",
                "delete acme/gone",
            ):
                await shell.run(f"repo {line} --yes")
            yield here, shell, tips


async def test_a_backup_is_complete_and_can_be_restored_by_repository_name(
    placed, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr("node.cluster.moves.handovers.KEEP_S", 0.1)
    monkeypatch.setattr("node.service.repositories.snapshots.COPIES_PAGE", 2)
    here, shell, tips = placed
    folder = tmp_path / "backup"
    assert "2 repositories" in (await shell.run(f"backup {folder}")).out

    outsider, (leaving, *_) = await here.places("acme/site")
    await here.cluster.drain(leaving, outsider)
    await here.cluster.rebalanced(outsider)
    await here.cluster[outsider].service.nodes.remove("operator", leaving)
    # The last change of acme/site is its handover.
    assert "2 repositories" in (await shell.run(f"backup {folder}")).out
    ran = await shell.run(f"backup verify {folder} --json")
    assert json.loads(ran.out)["backups"][1]["keys"][leaving]

    async def check(shell, name):
        assert (
            await asyncio.to_thread(git, "ls-remote", shell.remote(name), "main", cwd=tmp_path)
        ).out.split()[0] == tips[name]
        assert (await shell.rest("GET", f"/repos/{name.lower()}")).body["repo_id"] == name
        assert (await shell.rest("GET", "/access")).body["records"][name.lower()]["about"] == name

    await shell.run("repo delete acme/web --yes")
    await shell.run("repo rename acme/site acme/shop")
    for restored in (["acme/web"], []):
        result = json.loads((await shell.run(f"restore {folder} --json")).out)
        assert result["restored"] == restored
        assert any("it is now acme/shop" in line for line in result["left_out"])
    await check(shell, "acme/web")

    async with (
        site(tmp_path / "new", replicas=3) as new,
        terminal(new, capsys) as rescue,
    ):
        assert json.loads((await rescue.run(f"restore {folder} --json")).out)["restored"] == [
            "acme/site",
            "acme/web",
        ]
        rescue.token = shell.token
        for name in tips:
            await check(rescue, name)


@pytest.mark.long
async def test_maintenance_commands_contact_the_voters_of_the_repository(placed):
    here, shell, tips = placed
    outsider, voters = await here.places("acme/site")
    assert json.loads((await shell.run("verify --json")).out)["clean"]
    assert "does not store" in (await shell.run(f"repair acme/site --node {outsider}", code=3)).err
    damaged = (await here.places("acme/web"))[1][0]
    next(here.cluster[damaged].store.path("acme/next").glob("objects/pack/*.pack")).unlink()
    result = json.loads((await shell.run("verify acme/web --json", code=1)).out)
    assert [
        (node["id"], each["problem"]) for node in result["nodes"] for each in node["reports"]
    ] == [(damaged, "")]

    async def dataloss(code):
        found = json.loads((await shell.run("dataloss --json", code=code)).out)["repositories"]
        return next(each for each in found if each["repo_id"] == "acme/site")

    report = await dataloss(0)
    assert {each["node_id"] for each in report["replicas"] if each["version"]} == set(voters)
    voter = ClusterNode(voters[1], 0, here.folder, here.url(voters[1]))
    with acting_with(SimpleNamespace(secret=lambda url: shell.token)):
        assert await asyncio.to_thread(list, _stored_refs(voter, ["acme/web"])) == [
            ("acme/web", {MAIN: tips["acme/Site"]})
        ]
    for node in voters:
        here.cuts[node].set()
        await here.servers[node]
    lost = await dataloss(1)
    assert lost["version"] is None
    assert lost["certain"] is False
