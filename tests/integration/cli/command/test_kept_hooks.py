"""``doctor`` names the webhooks and mirrors that a transfer by an earlier release has kept."""

import json
from unittest.mock import patch

import pytest

from node.protocol.model.names import RepositoryName
from node.service.checks.mirrors import of_mirrors
from node.service.checks.webhooks import of_webhooks
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

TARGET = "https://ci.example.org"


@pytest.mark.parametrize(
    ("command", "form", "judge"),
    [("hook", None, of_webhooks), ("push-mirror", "mirror", of_mirrors)],
)
async def test_the_advice_ends_a_hook_of_the_former_owner(tmp_path, capsys, command, form, judge):
    async def findings():
        listed = json.loads((await shell.run(f"{command} list --json")).out)
        return [each for each in judge(listed) if "former owner" in each.detail]

    async def add(name, repository):
        hook = {"kind": "hook", "url": f"{TARGET}/{name}.git", "repos": [repository]}
        now_ms = here.cluster[A].runtime.env.clock.wall_ms()
        hook |= {"by": "operator", "since": now_ms, "owned": True, "format": form}
        await here.edit({f"hook:{name}": hook})

    async def rename(old, new):
        found = await here.service.access.resolve(RepositoryName.parse(old), OPERATOR)
        await here.service.names.rename(found, RepositoryName.parse(new), by=OPERATOR)

    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.create("acme/web", {"README.md": "Web\n"})
        await add("old", "acme/web")
        await rename("acme/web", "acme/shop")
        assert not await findings()

        with patch("node.records.catalog.hook_edits._follows", return_value=True):
            await rename("acme/shop", "legal/shop")
        await rename("legal/shop", "legal/store")
        await add("new", "legal/store")
        (found,) = await findings()
        assert found.detail.endswith(": old (legal/store)")

        await shell.run(f"{found.fix.rpartition('gitquorum ')[2]} --yes")
        assert not await findings()
