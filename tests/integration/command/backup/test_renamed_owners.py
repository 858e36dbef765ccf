"""A backup and the cluster may know an account under different names. A restore keeps it the same account."""

import pytest

from tests.integration.command.backup.rollbacks import operator
from tests.support.values.access import user

pytestmark = pytest.mark.slow


async def test_restored_rights_go_to_the_renamed_account(tmp_path, capsys):
    async def check(name):
        assert (await op.shell.rest("GET", "/whoami", token="bob-all")).body["account"] == name
        for repository in ("bob/notes", f"{name}/notes", "acme/web"):
            assert (await op.shell.rest("GET", f"/repos/{repository}", token="bob-all")).ok, repository
        assert (await op.shell.rest("GET", "/access")).body["records"]["acme/web"] == {"grants": {name: "write"}}

    async with operator(tmp_path, capsys) as op:
        await op.site.edit({"bob": user("bob")})
        await op.site.create("bob/notes", {"a": "1"})
        await op.site.create("acme/web", grants={"bob": "write"})
        await op.copy_cold()
        await op.shell.run("user rename bob rob")
        await op.run("backup")

        await op.roll_back()
        await op.run("restore", "--accounts")
        await check("rob")

        await op.shell.run("user rename rob bo")
        await op.shell.run("repo grant acme/web bo none")
        await op.run("restore", "--accounts")
        await check("bo")
