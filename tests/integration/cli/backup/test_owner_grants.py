"""A restore keeps an owner's grants, and gives no repository to those of a namesake unasked."""

import pytest

from tests.integration.cli.backup.rollbacks import operator
from tests.support.values.access import group, user

pytestmark = pytest.mark.slow

GRANTS = {"grants": {"bob": "read"}}


async def test_an_admin_is_a_harmless_owner_unless_it_grants_roles(tmp_path, capsys):
    async with operator(tmp_path / "old", capsys) as old:
        await old.site.create("ada/web", {"a": "1"})
        await old.site.create("ida/web", {"a": "1"})
        await old.run("backup")

    async with operator(tmp_path / "new", capsys) as new:
        new.backups = old.backups
        admin = {"kind": "user", "admin": True}
        await new.site.edit({"bob": user("bob"), "ada": admin | GRANTS, "ida": admin})

        result = await new.run("restore", code=1)
        assert list(result["failed"]) == ["ada/web"]
        assert "--trust-names" in result["failed"]["ada/web"]
        assert (await new.shell.rest("GET", "/repos/ada/web")).status == 404

        await new.follow(result)
        assert (await new.shell.rest("GET", "/repos/ada/web", token="bob-all")).ok


@pytest.mark.long
async def test_a_new_cluster_gets_the_grants_and_the_creators(tmp_path, capsys):
    acme = group() | GRANTS | {"creators": {"bob": "admin"}}
    async with operator(tmp_path / "old", capsys) as old:
        await old.site.edit({"bob": user("bob"), "acme": acme})
        await old.site.create("acme/web", {"a": "1"})
        await old.run("backup")

    async with operator(tmp_path / "new", capsys) as new:
        new.backups = old.backups
        await new.run("restore")
        assert (await new.shell.rest("GET", "/repos/acme/web", token="bob-all")).ok
        assert (await new.shell.rest("POST", "/repos", {"repo_id": "acme/new"}, token="bob-all")).ok
