"""Tests how clients and operators use a second region. The nodes communicate over real HTTP."""

import asyncio
import json
import os
from contextlib import asynccontextmanager
from hashlib import sha256
from unittest.mock import patch

import pytest
from structlog.testing import capture_logs

from node.cluster.moves import rebalancer
from node.service.cluster.nodes import NodeUpdate, PlacementUpdate
from tests.support.asgi import ask
from tests.support.cluster.harness import git
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.moves import node_ids
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site as single_site
from tests.support.in_process.terminal import Terminal, terminal
from tests.support.pulls import ROLES, Team
from tests.support.waiting import until

WEB = "acme/web"
*HOME, _, _ = NODES = node_ids(5)
FAR = NODES[3:]


@asynccontextmanager
async def two_regions(folder, **settings):
    with capture_logs(), patch.object(rebalancer, "PASS_S", 0.2):
        async with forwarding_site(folder, NODES, **settings) as site:
            await site.service.nodes.set_placement("operator", PlacementUpdate(home="us"))
            for node in FAR:
                await site.service.nodes.update("operator", node, NodeUpdate(region="eu"))
            await until(
                lambda: all(
                    site.cluster[node].service.access.voters.nodes == tuple(HOME) for node in NODES
                ),
                60,
                0.05,
            )
            yield site


async def copied(site, name):
    """Waits until the read replica is current.
    Returns two nodes of its region: one with the replica, and one without."""
    (replica,) = site.cluster[A].runtime.cluster.catalog.read_replicas(name)
    async with asyncio.timeout(30):
        while not await site.cluster[replica].service.routing.pin(name, read=True):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    site.cluster[replica].service.routing.unpin(name)
    assert (await ask(site.apps[replica], "GET", f"/repos/{name}", headers=site.auth)).status == 200
    return replica, next((node for node in FAR if node != replica), None)


@pytest.mark.long
async def test_reads_are_served_locally_and_writes_go_to_the_home_region(tmp_path):
    async with two_regions(tmp_path, access_max_age_s=86_400) as site:
        site.auth = {"Authorization": f"Bearer {(await site.account('ada', admin=True)).token}"}
        await site.create(WEB, {"README.md": "hello\n"})
        replica, neighbor = await copied(site, WEB)
        # The set-up may have forwarded a request before the replica was ready.
        site.forwarded.clear()

        async def call(method, path, body=b"", node=neighbor, **headers):
            sent = site.auth | {name.replace("_", "-"): value for name, value in headers.items()}
            return await ask(site.apps[node], method, path, body, sent, then="silence")

        content = os.urandom(100_000)
        large = f"/{WEB}.git/info/lfs/objects/{sha256(content).hexdigest()}"
        offer = {"operation": "upload", "objects": [{"oid": large[-64:], "size": len(content)}]}
        batch = f"/{WEB}.git/info/lfs/objects/batch", json.dumps(offer).encode()
        answer = await call("POST", *batch, Content_Type="application/vnd.git-lfs+json")
        assert "actions" in answer.json["objects"][0]
        assert (await call("PUT", large, content)).status == 200
        assert site.forwarded[0] == replica
        assert site.forwarded[1] in HOME

        site.forwarded.clear()
        url = f"{site.url(neighbor)}/{WEB}.git".replace(
            "//", f"//ada:{site.auth['Authorization'][7:]}@"
        )
        await asyncio.to_thread(git, "clone", url, "work", cwd=tmp_path)
        assert (await call("GET", large)).body == content
        assert (await call("GET", f"/{WEB}/raw/main/README.md")).body == b"hello\n"
        assert (await call("GET", f"/api/v3/repos/{WEB}/readme")).json["size"] == 6
        assert set(site.forwarded) == {replica}
        await asyncio.to_thread(git, "push", url, "main:topic", cwd=tmp_path / "work")
        assert site.forwarded[-1] in HOME

        refs = f"/repos/{WEB}/refs"
        fresh = await call("GET", refs, X_Gitquorum_Consistency="bounded=600")
        assert len(fresh.json["refs"]) == 2
        assert fresh.headers["x-gitquorum-age"] == "0.000"
        object.__setattr__(site.ssh_contexts[replica].config, "consistency", "local")
        for node, consistency in ((replica, "local"), (neighbor, "linearizable")):
            answer = await call("GET", refs, node=node)
            assert answer.headers["x-gitquorum-consistency"] == consistency
        await switch_off(site, HOME)
        for path in (refs, f"/{WEB}.git/info/refs?service=git-upload-pack"):
            old = await call("GET", path, X_Gitquorum_Consistency="bounded=600")
            assert old.status == 200
            assert old.headers["x-gitquorum-consistency"] == "bounded=600"
            assert float(old.headers["x-gitquorum-age"]) > 0
            assert (await call("GET", path, X_Gitquorum_Consistency="bounded=0.001")).status == 503
            assert (await call("GET", path)).status == 503
        for wrong in (
            "bounded",
            "bounded=",
            "bounded=-1",
            "bounded=nan",
            "bounded=1e3",
            "bounded=10s",
        ):
            assert (
                await call("GET", refs, node=replica, X_Gitquorum_Consistency=wrong)
            ).status == 400


@pytest.mark.long
async def test_a_new_cluster_can_be_restored_from_read_replicas_if_the_home_region_is_lost(
    tmp_path, capsys
):
    async with two_regions(tmp_path, access_max_age_s=86_400) as site:
        shell = Terminal(
            site.url(FAR[0]), (await site.account("ada", admin=True)).token, tmp_path, capsys
        )
        site.auth = {"Authorization": f"Bearer {shell.token}"}
        folder = tmp_path / "rescued"
        tips = {
            name: await site.create(name, {"name": name})
            for name in (WEB, "acme/docs", "acme/shop")
        }
        assert len({(await copied(site, name))[0] for name in tips}) == 2, "no node has all of them"
        assert (
            "nothing needs recovery"
            in (await shell.run("repo recover --all --from eu", code=1)).err
        )
        site.cluster.network.cut = {frozenset((near, far)) for near in HOME for far in FAR}
        await site.commit(WEB, {"lost": "never copied"})
        await until(
            lambda: site.cluster[FAR[0]].runtime.cluster.peers.silent >= set(HOME), 30, 0.05
        )
        assert (
            "nothing needs recovery"
            in (await shell.run("repo recover --all --from eu", code=1)).err
        ), "only a link is cut"
        await switch_off(site, HOME[1:])
        assert (
            "shut the node down"
            in (await shell.run("repo recover --all --from eu --accept-loss", code=1)).err
        )
        await switch_off(site, HOME[:1])
        assert "nothing was changed" in (await shell.run("repo recover --all --from node-4")).out
        assert (
            "--into" in (await shell.run("repo recover --all --from eu --accept-loss", code=2)).err
        )
        done = json.loads(
            (
                await shell.run(
                    f"repo recover --all --from eu --accept-loss --into {folder} --json"
                )
            ).out
        )
        assert {
            each["repo_id"]: each["version"] for each in done["repositories"]
        }.items() >= dict.fromkeys(tips, 2).items()

    async with single_site(tmp_path / "new") as new, terminal(new, capsys) as rescue:
        await rescue.run(f"restore {folder}")
        for name, tip in tips.items():
            shown = await asyncio.to_thread(
                git, "ls-remote", rescue.remote(name, shell.token), "main", cwd=tmp_path
            )
            assert shown.out.split()[0] == tip


@pytest.mark.long
async def test_a_cluster_recovers_the_repositories_of_a_lost_remote_region(tmp_path, capsys):
    async with two_regions(tmp_path, access="open") as site:
        shell = Terminal(site.url(A), "none", tmp_path, capsys)
        site.auth = {}
        await shell.run(f"repo create {WEB} --home eu")
        assert (
            "no region 'asia'"
            in (await shell.run("repo create acme/other --home asia", code=2)).err
        )
        tip = await site.commit(WEB, {"README.md": "hello\n"})
        await copied(site, WEB)
        assert (
            "node-4, node-5 at version 2; read replicas on node-"
            in (await shell.run(f"repo where {WEB}")).out
        )
        await switch_off(site, FAR)
        for node in FAR:
            await shell.run(f"node drain {node}")
        assert WEB in (await shell.run("repo recover --all --from us --accept-loss")).out
        assert (await shell.rest("GET", f"/repos/{WEB}/voters")).body["voters"] == HOME
        assert (await shell.rest("GET", f"/repos/{WEB}/refs")).body["refs"][0]["oid"] == tip


@pytest.mark.long
async def test_a_diff_that_a_read_replica_is_asked_for_counts_as_shown(tmp_path):
    async with two_regions(tmp_path) as site:
        site.auth = {"Authorization": f"Bearer {(await site.account('root', admin=True)).token}"}
        t = Team(site, {name: (await site.account(name)).token for name in ROLES})
        await site.create(WEB, {"README.md": "hello\n"}, grants=ROLES)
        number = await t.propose("topic")
        replica, _ = await copied(site, WEB)
        assert await t.at(replica, "carol").get(f"pulls/{number}/files")
        await t.write("topic", "unseen", "1\n")
        await t.review(number, status=422)
