"""A damaged backup stops no later one, and a restore says when it may bring back access that was
revoked."""

import re
from unittest.mock import patch

import pytest

from node.cli.backup.folder.backup_set import backup_file
from node.cli.backup.restore.rebuild import Rebuild
from node.cli.client.errors import CommandError, Exit
from tests.integration.cli.backup.rollbacks import operator, reasons

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_a_protected_backup_that_cannot_be_read_stays_listed_and_stops_no_backup(
    tmp_path, capsys
):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"})
        await op.copy_cold()
        await op.site.commit("acme/web", {"file": "2"})
        await op.run("backup")
        await op.roll_back()
        await op.run("backup", code=2)
        (op.backups / backup_file(1)).write_bytes(b"damaged")
        nightly = await op.run("backup", code=2)
        assert nightly["number"] == 3
        assert reasons(nightly) == [(1, "acme/web", "behind")]
        await op.run("backup prune", "--keep 3 --give-up 1")
        assert (await op.run("backup", "--keep 1"))["removed"] == [2, 3]


async def test_overwriting_the_accounts_names_them_and_those_that_stay(tmp_path, capsys):
    async with operator(tmp_path, capsys) as op:
        revoked = (await op.site.account("bob")).token
        await op.run("backup")
        await op.site.edit({"bob": {"tokens": None}, "ada": {"kind": "user"}})
        told = (await op.run("restore", "--accounts --yes"))["rights"]
        assert (await op.shell.rest("GET", "/access", token=revoked)).ok
        assert "overwritten: bob; access that was revoked there after" in told
        assert told.endswith("not in the backup, and unchanged: ada")


@pytest.mark.long
async def test_a_new_cluster_is_told_of_the_rights_that_a_rollback_had_lost(tmp_path, capsys):
    async with operator(tmp_path, capsys) as op:
        revoked = (await op.site.account("bob")).token
        await op.site.create("acme/web", {"file": "1"})
        await op.copy_cold()
        await op.site.edit({"bob": {"tokens": None}})
        await op.run("backup")
        await op.roll_back()
        await op.run("backup", code=2)

    async with operator(tmp_path / "new", capsys) as new:
        new.backups = op.backups
        left_out = "\n".join((await new.run("restore"))["left_out"])
        assert (await new.shell.rest("GET", "/access", token=revoked)).ok
        await new.shell.run(
            re.search("revoked access may work again.*run: gitquorum (.*)", left_out)[1] + " --yes"
        )
        assert (await new.shell.rest("GET", "/access", token=revoked)).status == 401


@pytest.mark.long
async def test_a_restore_of_the_last_backup_does_not_continue_an_abandoned_one_of_another(
    tmp_path, capsys
):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web")
        revoked = (await op.site.account("bob")).token
        await op.run("backup")
        await op.site.edit({"bob": {"tokens": None}})
        await op.run("backup")

    async with operator(tmp_path / "new", capsys) as new:
        new.backups = op.backups
        with patch.object(
            Rebuild, "_create", side_effect=CommandError("the node is down", Exit.UNAVAILABLE)
        ):
            await new.shell.run(f"restore '{new.backups}' --number 1", code=Exit.UNAVAILABLE)
        assert (await new.run("restore"))["restored"] == ["acme/web"]
        assert (await new.shell.rest("GET", "/access", token=revoked)).status == 401
