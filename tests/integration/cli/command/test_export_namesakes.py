"""``repo export`` never replaces the mirror of a deleted repository with its namesake."""

import os

import pytest

from node.cli.exporting.identity import SETTING
from tests.support.in_process.git_node import git
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

pytestmark = pytest.mark.slow

WEB = "acme/web"


@pytest.mark.long
@pytest.mark.parametrize("is_from_0_9", [False, True])
async def test_the_mirror_of_a_deleted_repository_keeps_its_refs(tmp_path, capsys, is_from_0_9):
    mirror = tmp_path / "web.git"
    async with site(tmp_path, replicas=1) as here, terminal(here, capsys) as shell:
        await here.create(WEB, {"file": "first"})
        await shell.run(f"repo export {WEB} {mirror}")
        tip = await here.commit(WEB, {"file": "second"})
        await shell.run(f"repo export {WEB} {mirror}")
        if is_from_0_9:
            git("config", "--unset", SETTING, cwd=mirror)
            os.utime(mirror / "HEAD", (0, 0))

        await shell.run(f"repo delete {WEB} --yes")
        await shell.run(f"repo create {WEB} --yes")
        await shell.run(f"repo export {WEB} {mirror}", code=1)
        assert git("rev-parse", "main", cwd=mirror).decode().strip() == tip
