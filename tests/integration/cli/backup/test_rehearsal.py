"""A restored cluster harms nothing that the original uses, and announces no old ref as new."""

import asyncio
import json

import pytest

from node.protocol.model.names import RESTORED_REFS_OPTION
from node.records.catalog.restoration import Restoration
from tests.integration.cli.backup.rollbacks import operator
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.waiting import until
from tests.unit.service.delivery.hook_cluster import TARGET

pytestmark = pytest.mark.slow

WEB = "acme/web"
TOPIC = "refs/heads/topic"


@pytest.fixture(autouse=True)
def quick_rounds(monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S", 0.0)
    monkeypatch.setattr("node.service.delivery.sender.ROUND_S", 0.02)


async def fill(here, shell):
    """Adds a repository with two branches, and then a hook of each format."""
    await here.edit({"acme": {"kind": "group"}})
    await here.create(WEB, {"a": "1"})
    await here.commit(WEB, {"b": "1"}, branch="old")
    await shell.run(f"hook add own {TARGET}/own --repos 'acme/*'")
    for name in ("github", "slack"):
        await shell.run(f"hook add {name} {TARGET}/{name} --repos 'acme/*' --format {name}")


async def branch_off(shell, name):
    refs = (await shell.rest("GET", f"/repos/{name}/refs")).body["refs"]
    body = {"ref": TOPIC, "sha": refs[0]["oid"]}
    assert (await shell.rest("POST", f"/api/v3/repos/{name}/git/refs", body)).ok


def taken(here, hook):
    posts = here.cluster.receiver.taken
    return [json.loads(each.body) for each in posts if each.url == f"{TARGET}/{hook}"]


async def restored_findings(shell):
    findings = json.loads((await shell.run("doctor --json")).out)
    return [each for each in findings if each["check"] == "restored"]


@pytest.mark.long
async def test_a_rehearsal_waits_for_the_takeover_and_then_reports_only_new_pushes(
    tmp_path, capsys
):
    backups = tmp_path / "backups"
    async with (
        site(tmp_path / "old", hook_targets=(TARGET,)) as old,
        terminal(old, capsys) as shell,
    ):
        await fill(old, shell)
        await shell.run(f"backup {backups}")

    async with (
        site(tmp_path / "new", hook_targets=(TARGET,)) as new,
        terminal(new, capsys) as shell,
    ):
        # This is what setup --restore does first.
        await new.service.restorations.begin(Restoration(with_settings=True), by=OPERATOR)
        assert "gitquorum take-over" in (await shell.run(f"restore {backups}")).out
        (finding,) = await restored_findings(shell)
        assert "backup 1" in finding["detail"]
        assert "gitquorum take-over" in finding["fix"]

        await branch_off(shell, WEB)
        hooks = new.service.hooks
        await until(lambda: len(list(hooks._sender.backlogs.waiting(None))) == 3)
        await asyncio.sleep(0.2)
        assert new.cluster.receiver.tried == []
        assert "take-over" in (await shell.run("hook list --json")).out

        guest = await new.account("guest")
        await shell.run("take-over", token=guest.token, code=1)
        await shell.run("take-over")
        await until(lambda: all(taken(new, each) for each in ("own", "github", "slack")))
        assert [each["ref"] for each in taken(new, "github")] == [TOPIC]
        assert [each["text"].count("created") for each in taken(new, "slack")] == [1]
        (event,) = taken(new, "own")
        assert [each["ref"] for each in event["data"]["refs"]] == [TOPIC]
        assert event["data"]["refs_left_out"] == 2

        assert await restored_findings(shell) == []
        rerun = json.loads((await shell.run(f"restore {backups} --json")).out)
        assert rerun["awaits_takeover"] is False


async def test_a_repository_that_returns_to_its_own_cluster_is_announced_without_its_refs(
    tmp_path, capsys
):
    backups = tmp_path / "backups"
    async with site(tmp_path, hook_targets=(TARGET,)) as here, terminal(here, capsys) as shell:
        await fill(here, shell)
        await shell.run(f"backup {backups}")
        copy = f"restore {backups} --only {WEB} --as acme/copy"
        await shell.run(f"{copy} --at '2000-01-01 12:00'", code=3)
        assert "this machine's zone" in (await shell.run(f"{copy} --at '2999-01-01 12:00'")).err
        await until(lambda: taken(here, "own"))
        assert taken(here, "own")[0]["data"]["refs"] == []
        assert taken(here, "own")[0]["data"]["refs_left_out"] == 2

        await branch_off(shell, "acme/copy")
        await until(lambda: taken(here, "github") and taken(here, "slack"))
        assert [each["ref"] for each in taken(here, "github")] == [TOPIC]
        assert [each["text"].count("created") for each in taken(here, "slack")] == [1]
        assert "nothing to take over" in (await shell.run("take-over")).out

        writer = await here.account("bob")
        await here.edit({WEB: {"grants": {"bob": "write"}}})
        push = "git", "-C", str(here.client(WEB)), "push", shell.remote(WEB, writer.token)
        for options, code in ((("-o", RESTORED_REFS_OPTION.decode()), 1), ((), 0)):
            git = await asyncio.create_subprocess_exec(*push, *options, "main:unseen")
            assert await git.wait() == code


@pytest.mark.long
async def test_a_plain_restore_holds_a_new_cluster_back(tmp_path, capsys):
    backups = tmp_path / "backups"
    async with site(tmp_path / "old") as old, terminal(old, capsys) as shell:
        await old.create("root/web")
        await shell.run(f"backup {backups}")
    async with site(tmp_path / "new") as new, terminal(new, capsys) as shell:
        printed = await shell.run(f"restore {backups} --json")
    assert json.loads(printed.out)["awaits_takeover"]


@pytest.mark.long
async def test_a_hook_returns_to_its_repository_after_a_rollback_across_a_rename(tmp_path, capsys):
    async with operator(tmp_path, capsys, hook_targets=(TARGET,)) as op:
        await op.site.create(WEB, {"a": "1"})
        await op.copy_cold()
        await op.shell.run(f"repo rename {WEB} acme/shop")
        await op.site.create(WEB, {"another": "1"})
        await op.shell.run(f"hook add shop {TARGET}/shop --repos acme/shop")
        await op.shell.run(f"hook add namesake {TARGET}/namesake --repos {WEB}")
        await op.run("backup")
        await op.roll_back()

        result = await op.run("restore", "--accounts --yes")
        hooks = json.loads((await op.shell.run("hook list --json")).out)
    assert [(each["name"], each["repos"]) for each in hooks] == [("shop", [WEB])]
    assert [each for each in result["left_out"] if each.startswith("webhook ")][:1] == [
        "webhook namesake"
    ]
    assert "webhook shop: its saved settings" not in result["left_out"]
