"""``verify`` fails if a node's scrub has ended in an error."""

import json
from functools import partial

from node.common.ports.errors import PermissionDenied
from tests.support.in_process import site as sites
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal


async def test_verify_names_the_error_and_succeeds_once_it_is_gone(tmp_path, monkeypatch, capsys):
    async def denied(*_):
        raise PermissionDenied("permission denied: acme")

    async with site(tmp_path) as web:
        scrub = web.cluster[A].runtime.integrity
        monkeypatch.setattr(sites, "create_app", partial(sites.create_app, integrity=scrub))
        web.apps[A] = web._app(A)
        async with terminal(web, capsys) as shell:
            with monkeypatch.context() as patched:
                patched.setattr("node.cluster.repair.scrub.scan_folders", denied)
                said = await shell.run("verify --json", code=1)
            assert not json.loads(said.out)["clean"]
            assert "the scrub of node-1 ended in an error: permission denied: acme" in said.err
            await shell.run("verify")
