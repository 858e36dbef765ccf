"""A restore's batch obeys the same checks as single creations and pushes, on any node."""

from base64 import b64encode
from unittest.mock import patch

import pytest

from node.cli.backup.restore import small
from node.cli.backup.restore.rebuild import Rebuild
from node.cli.backup.restore.small import REPOSITORIES_MIN
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.git import MAIN, history, pack_of

pytestmark = pytest.mark.slow

PATH = "/-/restoration/repositories"


def to_restore(name, **fields):
    things = history(1, name.encode())
    return {
        "name": name,
        "creation": {"digest": "0" * 64, "head": MAIN, "object_format": None, "home": ""},
        "refs": {MAIN: things[-1].oid},
        "pack": b64encode(pack_of(*things)).decode(),
        **fields,
    }


async def test_a_batch_omits_what_a_creation_or_a_push_refuses(tmp_path, capsys):
    policy = tmp_path / "policy"
    policy.write_text("#!/bin/sh\nread old new ref\n! git show $new:file | grep -q forbidden\n")
    policy.chmod(0o755)
    async with (
        site(tmp_path, replicas=1, pre_receive=policy) as here,
        terminal(here, capsys) as shell,
    ):
        tip = await here.create("acme/taken", {"file": "own"})
        await here.account("ruled")
        await here.edit({"ruled": {"protect": {MAIN: {"push": []}}}})
        batch = [
            to_restore("acme/good"),
            to_restore("acme/forbidden"),
            to_restore("acme/taken"),
            to_restore("acme/taken", creation=None),
            to_restore("acme/absent", creation=None),
            to_restore("acme/borrowing", refs=to_restore("acme/good")["refs"]),
            to_restore("acme/hidden", refs={"refs/home/x": history(1, b"acme/hidden")[-1].oid}),
            to_restore("acme/garbled", pack="AAAA"),
            to_restore("acme/abroad", creation=to_restore("")["creation"] | {"home": "mars"}),
            to_restore("ruled/web"),
        ]
        answer = await shell.rest("POST", PATH, {"repositories": batch})
        assert answer.body == {"done": ["acme/good"], "elsewhere": {}}
        (ref,) = (await shell.rest("GET", "/repos/acme/taken/refs")).body["refs"]
        assert ref["oid"] == tip

        for bad in (to_restore("no name"), to_restore("acme/short", refs={MAIN: "abc"})):
            assert (await shell.rest("POST", PATH, {"repositories": [bad]})).status == 422


@pytest.mark.long
async def test_a_restore_sends_each_part_of_a_batch_to_a_node_that_stores_it(tmp_path, capsys):
    names = [f"acme/r{number}" for number in range(REPOSITORIES_MIN)]
    rules = {"protect": {MAIN: {"push": []}}}
    async with site(tmp_path / "old") as here, terminal(here, capsys) as shell:
        await shell.rest("POST", PATH, {"repositories": list(map(to_restore, names))})
        await here.edit(dict.fromkeys(names[::2], rules))
        await shell.run(f"backup {tmp_path / 'saved'}")

    async with forwarding_site(tmp_path / "new") as here, terminal(here, capsys) as shell:
        with (
            patch.object(small, "restore_batch", wraps=small.restore_batch) as sent,
            patch.object(Rebuild, "_send") as alone,
        ):
            await shell.run(f"restore {tmp_path / 'saved'} --yes")
        assert any(node for _, _, node in (call.args for call in sent.call_args_list))
        assert not alone.called
        for name in names:
            refs = (await shell.rest("GET", f"/repos/{name}/refs")).body["refs"]
            assert {ref["name"]: ref["oid"] for ref in refs} == to_restore(name)["refs"]
        records = (await shell.rest("GET", "/access")).body["records"]
        assert all(records[name] == rules for name in names[::2])
