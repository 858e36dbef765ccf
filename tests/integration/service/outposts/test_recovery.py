"""If an outpost or its home permanently loses its majority, the data on the surviving nodes stays
reachable (H12)."""

import asyncio
import json
from contextlib import suppress
from unittest.mock import patch

import pytest

from node.common.ports.errors import PackRefused
from node.protocol.consensus.set_aside import Cause, SetAside
from node.records.catalog.node_edits import NodeChangeRefused
from node.service.cluster.nodes import PlacementUpdate
from node.service.outposts.carrier import Carrier
from tests.support.in_process.forwarding import switch_off
from tests.support.in_process.insides import replicas
from tests.support.in_process.operator_terminal import OperatorTerminal
from tests.support.in_process.outposts import MAIN, WEB, world
from tests.support.in_process.runtime import A

pytestmark = pytest.mark.slow


async def refs_of(shell, name):
    return {
        each["name"]: each["oid"]
        for each in (await shell.rest("GET", f"/repos/{name}/refs")).body["refs"]
    }


async def remove(w, node, through):
    """Removes the node with retries, because a removal is refused while a recovered repository is
    being handed over."""
    async with asyncio.timeout(30):
        while True:
            with suppress(NodeChangeRefused):
                return await w.cluster[through].service.nodes.remove("operator", node)
            await asyncio.sleep(0.2)


@pytest.mark.parametrize(
    "home",
    ["trash", *(pytest.param(each, marks=pytest.mark.long) for each in ("live", "refusing"))],
)
async def test_the_unsent_pushes_of_a_lost_outpost_are_kept(tmp_path, capsys, home):
    async with world(tmp_path, ("us", "eu", "eu")) as w:
        shell = OperatorTerminal(w.site, A, w.tokens["ada"], capsys)
        await w.site.service.nodes.set_placement("operator", PlacementUpdate(replicas=2))
        await w.add_outpost()
        outpost = w.outpost().id
        dead = w.leader()
        (survivor,) = set(w.nodes("eu")) - {dead}
        bob = await w.clone("bob", dead)
        with w.paused():
            unsent = await bob.commit("eu")
            await bob.push()
            await w.wait_for(
                lambda: (
                    replicas(w.cluster[survivor].runtime)
                    .peek(outpost)
                    .applied_register.refs[MAIN]
                    .oid
                    == unsent
                )
            )
            await switch_off(w.site, [dead])
        if home == "trash":
            await shell.run(f"repo delete {WEB} --yes")
        await shell.run(f"node drain {dead}")
        assert (
            f"{WEB} (outpost, --id {outpost})"
            in (await shell.run(f"node remove {dead}", code=1)).err
        )
        assert (
            "kept: 1 ref that home lacks" in (await shell.run(f"repo recover --id {outpost}")).out
        )

        if home == "refusing":
            with patch.object(Carrier, "push", side_effect=PackRefused("too large")):
                name = json.loads(
                    (await shell.run(f"repo recover --id {outpost} --accept-loss --json")).out
                )["kept_in"]
            assert await refs_of(shell, name) == {MAIN: unsent}
            assert await refs_of(shell, WEB) == {MAIN: w.first}
        else:
            await shell.run("repo recover --all --accept-loss")
            if home == "trash":
                await shell.run(f"repo undelete {WEB}")
            assert await refs_of(shell, WEB) == {
                MAIN: w.first,
                f"refs/conflicts/eu/heads/main/{unsent[:10]}": unsent,
            }
            assert unsent[:10] in (await shell.run(f"repo conflicts {WEB}")).out
        assert w.lists.get(WEB).outposts == ()
        await remove(w, dead, A)


@pytest.mark.parametrize("copy_is_left", [pytest.param(True, marks=pytest.mark.long), False])
async def test_a_repository_is_recovered_together_with_its_outpost(tmp_path, capsys, copy_is_left):
    async with world(tmp_path, ("us", "us", "us", "eu")) as w:
        await w.add_outpost()
        far = w.leader()
        outpost = w.outpost().id
        (dead,) = w.cluster[far].runtime.cluster.catalog.wanted(WEB)
        shell = OperatorTerminal(w.site, far, w.tokens["ada"], capsys)
        bob = await w.clone("bob", far)
        sent = await bob.commit("sent")
        await bob.push()
        await w.equal()
        await switch_off(w.site, [dead])
        unsent = await bob.commit("unsent")
        await bob.push("main:topic")
        if not copy_is_left:
            await w.cluster[far].journal.set_aside(WEB, SetAside(Cause.HISTORY, "two values"))
            await replicas(w.cluster[far].runtime).reload(WEB, "set aside")
        await shell.run(f"node drain {dead}")
        await shell.run(f"repo recover {WEB} --accept-loss")

        def refs(key):
            replica = replicas(w.cluster[far].runtime).peek(key)
            return (
                {
                    ref: each.oid
                    for ref, each in replica.applied_register.refs.items()
                    if "/home/" not in ref
                }
                if replica
                else {}
            )

        new_id = w.cluster[far].runtime.cluster.catalog.id_of(WEB)
        wanted = {
            MAIN if copy_is_left else f"refs/conflicts/eu/heads/main/{sent[:10]}": sent,
            "refs/heads/topic": unsent,
        }
        await w.wait_for(
            lambda: refs(new_id).items() >= wanted.items() and refs(new_id) == refs(outpost)
        )
        assert new_id != WEB
        assert refs(new_id) == wanted
        await remove(w, dead, far)
