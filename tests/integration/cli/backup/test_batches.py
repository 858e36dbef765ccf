"""A restore's batch obeys the same checks as single creations and pushes, on any node."""

from base64 import b64encode

import pytest

from node.protocol.model.ids import NodeId
from tests.support.in_process.runtime import A, B, C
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


async def test_a_node_names_a_voter_for_each_repository_that_it_does_not_store(tmp_path, capsys):
    names = [f"acme/r{number}" for number in range(12)]
    async with (
        site(tmp_path, (A, B, C, NodeId("node-4")), replicas=1) as here,
        terminal(here, capsys) as shell,
    ):
        batch = {"repositories": list(map(to_restore, names))}
        answer = (await shell.rest("POST", PATH, batch)).body
        assert answer["elsewhere"]
        done = answer["done"]
        for node, theirs in answer["elsewhere"].items():
            async with terminal(here, capsys, node) as other:
                batch = {"repositories": list(map(to_restore, theirs))}
                done += (await other.rest("POST", PATH, batch)).body["done"]
        assert sorted(done) == sorted(names)
