"""A command says what it deletes, shows it first with ``--dry-run``, and gives advice that its
caller can follow."""

import json
import re
from contextlib import asynccontextmanager

import pytest

from node.cli.client.errors import Exit
from node.protocol.model.names import RepositoryName
from node.service import sweeps
from tests.support.in_process.runtime import OPERATOR, A, stream
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, user
from tests.support.values.lfs import file_of

APP = "acme/app"
ART = file_of(b"art")


@asynccontextmanager
async def store(folder, capsys):
    """``APP`` has a wiki, an orphan and no commit.
    ``kim`` is an admin of ``APP`` only, and ``bob`` a writer."""
    async with site(folder) as here, terminal(here, capsys) as shell:
        await here.edit({"bob": user("bob"), "kim": user("kim"), "acme": group(root="admin")})
        await here.create(APP, grants={"bob": "write", "kim": "admin"})
        await here.create(f"{APP}.wiki")
        register = await here.cluster.read(A, RepositoryName.parse(APP))
        await here.service.files.upload(register, ART, stream(b"art"), by=OPERATOR)
        yield shell


async def shown(shell):
    return (await shell.rest("GET", f"/repos/{APP}")).body


@pytest.mark.long
async def test_a_sweep_lists_orphans_and_deletes_them_only_when_asked(tmp_path, capsys):
    async with store(tmp_path, capsys) as shell:
        before = await shown(shell)
        said = await shell.run(f"repo sweep {APP} --now --delete-orphans --dry-run")
        assert ART.sha256 in said.out
        assert (await shown(shell))["version"] == before["version"]
        assert (
            await shell.rest("GET", f"/repos/{APP}/sweep-preview", token="bob-all")
        ).status == 403

        said = await shell.run(f"repo sweep {APP} --now --yes")
        assert "keeps 1 large file" in said.err
        assert "--delete-orphans" in said.out
        assert (await shell.rest("POST", f"/repos/{APP}/sweep", {"now": True})).ok
        await shell.run(f"repo sweep {APP}")
        assert (await shown(shell))["large_files"] == 1

        said = await shell.run(f"repo sweep {APP} --delete-orphans --yes")
        assert ART.sha256 in said.err
        assert "deleted 1 large file" in said.out
        assert (await shown(shell))["large_files"] == 0


async def test_a_sweep_that_will_be_refused_announces_no_deletion(tmp_path, capsys, monkeypatch):
    async with store(tmp_path, capsys) as shell:
        path = f"/repos/{APP}.wiki/sweep"
        assert (await shell.rest("GET", path)).body["can_start"]
        writers = await shell.rest("GET", f"/repos/{APP}/sweep", token="bob-all")
        assert not writers.body["can_start"]

        monkeypatch.setattr(sweeps, "obstacle_to_collection", lambda *_: "there is no room")
        said = await shell.run(f"repo sweep {APP}.wiki", code=Exit.USAGE)
        assert "there is no room" in said.err
        assert "permanently deletes" not in said.err


async def test_a_sweep_that_leaves_a_listed_file_does_not_succeed(tmp_path, capsys, monkeypatch):
    async def give_up(*_):
        pass

    monkeypatch.setattr(sweeps, "drop_files", give_up)
    async with store(tmp_path, capsys) as shell:
        assert (
            "may remain"
            in (
                await shell.run(f"repo sweep {APP} --now --delete-orphans --yes", code=Exit.UNKNOWN)
            ).err
        )


async def test_delete_and_purge_show_what_goes_with_a_repository(tmp_path, capsys):
    async with store(tmp_path, capsys) as shell:
        statement = (await shell.run(f"repo delete {APP} --dry-run")).out
        assert "after 7 days" in statement
        assert "1 large file" in statement
        assert f"  the wiki {APP}.wiki" in statement
        assert (
            "wiki is not deleted"
            in (await shell.run(f"repo delete {APP} --dry-run", token="kim-all")).out
        )
        permanent = json.loads(
            (await shell.run(f"repo delete {APP} --permanent --dry-run --json")).out
        )
        assert permanent["trash_days"] == 0
        assert not permanent["deletes_wiki"]

        assert "1 large file" in (await shell.run(f"repo delete {APP} --yes")).err
        assert "all large files" in (await shell.run(f"repo purge {APP} --dry-run --yes")).out
        await shell.run(f"repo undelete {APP}")
        assert (await shown(shell))["large_files"] == 1


@pytest.mark.long
async def test_delete_advises_only_an_undelete_that_works(tmp_path, capsys):
    async with store(tmp_path, capsys) as shell:
        said = await shell.run(f"repo delete {APP} --yes", token="kim-all")
        assert said.out.endswith("an admin of acme can undelete it\n")

        await shell.run(f"repo create {APP} --yes")
        said = await shell.run(f"repo delete {APP} --yes")
        await shell.run(re.search("to undo: gitquorum (.*)", said.out)[1])
        assert (await shown(shell))["large_files"] == 0
