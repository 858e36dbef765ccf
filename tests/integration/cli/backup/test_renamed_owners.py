"""A backup and the cluster may know an account under different names.
A restore keeps it the same account."""

import pytest

from node.service.repositories.names import NameService
from tests.integration.cli.backup.rollbacks import operator
from tests.support.values.access import group, user

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_restored_rights_go_to_the_renamed_account(tmp_path, capsys):
    async def check(name):
        assert (await op.shell.rest("GET", "/whoami", token="bob-all")).body["account"] == name
        for repository in ("bob/notes", f"{name}/notes", "acme/web"):
            assert (await op.shell.rest("GET", f"/repos/{repository}", token="bob-all")).ok, (
                repository
            )
        assert (await op.shell.rest("GET", "/access")).body["records"]["acme/web"] == {
            "grants": {name: "write"}
        }

    async with operator(tmp_path, capsys) as op:
        await op.site.edit({"bob": user("bob")})
        await op.site.create("bob/notes", {"a": "1"})
        await op.site.create("acme/web", grants={"bob": "write"})
        await op.copy_cold()
        await op.shell.run("user rename bob rob")
        await op.run("backup")

        await op.roll_back()
        await op.run("restore", "--accounts --yes")
        await check("rob")

        await op.shell.run("user rename rob bo")
        await op.shell.run("repo grant acme/web bo none")
        await op.run("restore", "--accounts --yes")
        await check("bo")


@pytest.mark.long
async def test_a_return_to_a_former_name_is_repeated_only_if_a_rollback_has_undone_it(
    tmp_path, capsys
):
    async def name():
        return (await op.shell.rest("GET", "/whoami", token="bob-all")).body["account"]

    async with operator(tmp_path, capsys) as op:
        await op.site.edit({"bob": user("bob")})
        await op.site.create("bob/notes", {"a": "1"})
        await op.shell.run("user rename bob rob")
        await op.copy_cold()
        await op.shell.run("user rename rob bob")
        await op.run("backup")
        await op.shell.run("user rename bob rob")
        await op.run("restore", "--accounts --yes")
        assert await name() == "rob"

        await op.roll_back()
        await op.run("restore", "--accounts --yes")
        assert await name() == "bob"


@pytest.mark.long
async def test_a_repository_returns_under_the_present_name_of_its_owner(tmp_path, capsys):
    async def lose(name):
        await op.shell.run(f"repo delete {name} --permanent --yes")

    async def names():
        assert (await op.shell.rest("GET", "/-/renames")).body["renames"] == []
        return [
            each["repo_id"]
            for each in (await op.shell.rest("GET", "/repos?owner=acme")).body["repositories"]
        ]

    async with operator(tmp_path, capsys) as op:
        hook = {
            "kind": "hook",
            "url": "https://ci.example.org/",
            "repos": ["acme/*"],
            "by": "root",
            "since": 1,
            "owned": True,
        }
        await op.site.edit({"acme": group(), "hook:ci": hook})
        await op.site.create("acme/Web", {"a": "1"})
        await op.site.edit({"acme/web": {"about": "The site"}})
        await op.run("backup")
        for old, new, options in (
            ("acme", "corp", ""),
            ("corp", "firm", "--only corp/web"),
            ("firm", "acme", "--only firm/web"),
        ):
            await op.shell.run(f"group rename {old} {new}")
            await lose(f"{new}/web")
            assert (await op.run("restore", options))["restored"] == [f"{new}/web"]
            assert await names() == [f"{new}/Web"]
            assert (await op.shell.rest("GET", "/access")).body["records"][f"{new}/web"] == {
                "about": "The site"
            }
            again = await op.run("restore")
            assert again["restored"] == []
            assert again["existing"] == [f"{new}/web"]
            assert again["left_out"] == []

        await op.shell.run("group rename acme corp")
        await op.run("restore", "--accounts --yes")
        assert (await op.shell.rest("GET", "/access")).body["records"]["hook:ci"]["repos"] == [
            "corp/*"
        ]
        await op.shell.run("repo rename corp/web corp/site")
        await lose("corp/site")
        refusal = (await op.shell.run(f"restore '{op.backups}' --only corp/site", code=3)).err
        await op.shell.run(refusal.partition("run: gitquorum ")[2])
        assert await names() == ["corp/site"]


@pytest.mark.long
async def test_a_repository_is_restored_so_that_a_rename_can_be_repeated_after_a_rollback(
    tmp_path, capsys
):
    async with operator(tmp_path, capsys) as op:
        await op.site.edit({"acme": group()})
        await op.site.create("acme/api", {"a": "1"})
        await op.copy_cold()
        await op.shell.run("group rename acme corp")
        await op.site.create("corp/web", {"a": "1"})
        await op.run("backup")
        await op.roll_back()

        await op.follow(await op.run("restore", "--trust-names", code=1))
        assert (await op.shell.rest("GET", "/repos/acme/web")).body["repo_id"] == "corp/web"
        assert (await op.run("restore"))["failed"] == {}


async def test_a_restored_repository_follows_a_rename_that_was_made_during_the_restore(
    tmp_path, capsys, monkeypatch
):
    create = NameService.create

    async def rename_and_create(*arguments, **options):
        answer = await op.shell.rest("POST", "/-/owners/acme/rename", {"to": "corp"})
        assert answer.body["finished"]
        return await create(*arguments, **options)

    async with operator(tmp_path, capsys) as op:
        await op.site.edit({"acme": group()})
        await op.site.create("acme/web", {"a": "1"})
        await op.run("backup")
        await op.shell.run("repo delete acme/web --permanent --yes")
        monkeypatch.setattr(NameService, "create", rename_and_create)
        await op.run("restore")
        assert (await op.shell.rest("GET", "/repos/acme/web")).body["repo_id"] == "corp/web"
        assert (await op.shell.rest("GET", "/-/renames")).body["renames"] == []
