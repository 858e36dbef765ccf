"""Commands accept ``--id ID`` for a repository in any state.
Their output also uses that form to name the repository."""

import asyncio
import hashlib
import json
import re

import pytest
from structlog.testing import capture_logs

from tests.support.asgi import ask
from tests.support.cluster.harness import git
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.moves import node_ids
from tests.support.in_process.operator_terminal import OperatorTerminal
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

pytestmark = pytest.mark.slow

WEB = "acme/web"


async def tip_of(where, folder):
    ran = await asyncio.to_thread(git, "ls-remote", str(where), "main", cwd=folder)
    return ran.out.split()[0]


@pytest.mark.long
async def test_a_trashed_repository_can_be_recovered_by_id(tmp_path, capsys):
    with capture_logs():
        async with forwarding_site(tmp_path, node_ids(5)) as here:
            tip = await here.create(WEB, {"README.md": "old\n"})
            outsider, (*dead, survivor) = await here.places(WEB)
            shell = OperatorTerminal(
                here, outsider, (await here.account("ada", admin=True)).token, capsys
            )
            sha256 = hashlib.sha256(b"large").hexdigest()
            auth = {"Authorization": f"Bearer {shell.token}"}
            assert (
                await ask(
                    here.apps[survivor],
                    "PUT",
                    f"/{WEB}.git/info/lfs/objects/{sha256}",
                    b"large",
                    auth,
                )
            ).status == 200
            await shell.run(f"backup {tmp_path / 'saved'}")
            status = await shell.rest(
                "POST", f"/api/v3/repos/{WEB}/statuses/{tip}", {"state": "success"}
            )
            await shell.run(f"repo delete {WEB} --yes")
            await shell.run(f"repo create {WEB} --yes")
            ran = await shell.run(f"verify --id {WEB} --json")
            checked = json.loads(ran.out)["repositories"][0]
            assert [each["version"] for each in checked["replicas"]] == [5, 5, 5], (
                "its namesake is at version 1"
            )
            assert "not damaged" in (await shell.run(f"repair --id {WEB} --node {survivor}")).out
            for command in (
                "verify",
                "repo where",
                "repo recover",
                "repo export",
                f"repair --node {survivor}",
            ):
                await shell.run(f"{command} --id acme/none", code=3)
            guest = (await here.account("eve")).token
            for command in ("verify", "repo where", "repo recover", "repo export"):
                refusal = (await shell.run(f"{command} --id {WEB}", token=guest, code=1)).err
                assert "trash" not in refusal

            await switch_off(here, dead)
            for node in dead:
                await shell.run(f"node drain {node}")
            shown = (await shell.run(f"repo where --id {WEB}")).out
            assert f"{WEB} (in the trash, --id {WEB})" in shown
            done = (await shell.run(re.search("gitquorum (repo recover .*)", shown)[1])).out
            await shell.run(
                f"repo export --id {WEB} {tmp_path / 'old.git'} --local --node {survivor}"
            )
            assert await tip_of(tmp_path / "old.git", tmp_path) == tip
            assert (
                tmp_path / "old.git/lfs/objects" / sha256[:2] / sha256[2:4] / sha256
            ).read_bytes() == b"large"
            await shell.run(re.search("gitquorum (repo undelete .*)", done)[1] + " --as acme/back")
            assert await tip_of(shell.remote("acme/back"), tmp_path) == tip
            combined = await shell.rest("GET", "/api/v3/repos/acme/back/commits/main/status")
            assert [each["id"] for each in combined.body["statuses"]] == [status.body["id"]]
            assert "nothing was changed" in (await shell.run("repo recover --all")).out
            await shell.run("repo recover --all --accept-loss")
            await here.cluster.rebalanced(outsider, 60)
            for node in dead:
                await shell.run(f"node remove {node}")
            assert (
                f"{WEB}: it is now acme/back"
                in (await shell.run(f"restore {tmp_path / 'saved'}")).out
            )


@pytest.mark.long
async def test_repositories_can_be_backed_up_when_the_access_records_have_no_quorum(
    tmp_path, capsys
):
    with capture_logs():
        async with forwarding_site(tmp_path) as here:
            tips = {name: await here.create(name, {"name": name}) for name in (WEB, "acme/gone")}
            outsiders = [(await here.places(name))[0] for name in tips]
            survivor, *dead = sorted(here.cluster.nodes, key=outsiders.__contains__)
            shell = OperatorTerminal(
                here, survivor, (await here.account("ada", admin=True)).token, capsys
            )
            await shell.run("repo delete acme/gone --yes")
            await switch_off(here, dead)
            assert "rejoin --accept-loss" in (await shell.run("repo recover --all", code=1)).err
            told = (
                await shell.run(f"repo recover --all --accept-loss --into {tmp_path / 'saved'}")
            ).out
            assert "not in the backup: acme/gone (in the trash" in told
    async with site(tmp_path / "new") as new, terminal(new, capsys) as rescue:
        await rescue.run(f"restore {tmp_path / 'saved'}")
        assert await tip_of(rescue.remote(WEB), tmp_path) == tips[WEB]
