"""A restore does not confuse the backed-up repository with a different repository of the same
name."""

import asyncio
import json
import re

import pytest

from tests.support.cluster.harness import git
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

LOSSES = {
    "acme/renamed": (
        "rename {} acme/other",
        "create {} --yes",
        "delete acme/other --permanent --yes",
    ),
    # The new repository has the same ID.
    "acme/erased": ("delete {} --permanent --yes", "create {} --yes"),
    "acme/trashed": ("delete {} --yes", "create {} --yes"),
}


async def tip_of(shell, name, folder):
    return (
        await asyncio.to_thread(git, "ls-remote", shell.remote(name), "main", cwd=folder)
    ).out.partition("\t")[0]


@pytest.mark.long
async def test_a_restore_suggests_a_working_command_if_a_name_is_taken(tmp_path, capsys):
    folder = tmp_path / "my backups"
    async with site(tmp_path / "old") as here, terminal(here, capsys) as shell:
        tips = {
            name: await here.create(name, {"name": name}, about=name)
            for name in (*LOSSES, "acme/moved", "acme/kept")
        }
        await shell.run(f"backup '{folder}'")
        await here.commit("acme/kept", {"name": "later"})
        moved = ("delete {} --permanent --yes", "create {} --yes", "rename {} acme/elsewhere")
        for name, lines in (LOSSES | {"acme/moved": moved}).items():
            for line in lines:
                await shell.run(f"repo {line.format(name)}")

        result = json.loads((await shell.run(f"restore '{folder}' --json", code=1)).out)
        # Clones of the renamed repository would push to the restored one.
        assert "--yes" in result["failed"].pop("acme/moved")
        assert result["failed"].keys() == LOSSES.keys()
        agreed = await shell.run(f"restore '{folder}' --only acme/moved --yes --json")
        assert json.loads(agreed.out)["restored"] == ["acme/moved"]
        assert result["existing"] == ["acme/kept"]
        assert "repo undelete --id acme/trashed" in result["failed"]["acme/trashed"]
        for name, reason in result["failed"].items():
            command = re.search("gitquorum (restore [^;]*)", reason)[1]
            await shell.run(command)
            assert [await tip_of(shell, each, tmp_path) for each in (name, f"{name}-restored")] == [
                "",
                tips[name],
            ]
        assert "1 already existed" in (await shell.run(command)).out
        records = (await shell.rest("GET", "/access")).body["records"]
        assert records["acme/erased-restored"] == {"about": "acme/erased"}
        assert "acme/erased" not in records

        assert (
            "in use"
            in (
                await shell.run(f"restore '{folder}' --only acme/erased --as acme/kept", code=1)
            ).err
        )
        for wrong in (
            "--as acme/new",
            "--only acme/erased --as new",
            "--only acme/erased --as gitquorum/access",
        ):
            await shell.run(f"restore '{folder}' {wrong}", code=2)
        await shell.run(f"backup '{folder}'")

    async with site(tmp_path / "new") as new, terminal(new, capsys) as shell:
        await new.create("acme/erased", {"name": "unrelated"})
        assert (
            "another repository"
            in (await shell.run(f"restore '{folder}' --number 1 --only acme/erased", code=1)).err
        )
        await shell.run(f"restore '{folder}' --number 1 --only acme/kept")
        assert (
            "1 behind"
            in (await shell.run(f"restore '{folder}' --number 2 --only acme/kept", code=1)).out
        )
