"""Stock git waits through a short outage, whichever way its request takes."""

import asyncio

import pytest

from tests.support.asgi import ask
from tests.support.cluster.harness import git
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.outposts import world
from tests.support.in_process.runtime import A, B, C
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.values.ssh import need
from tests.support.waiting import until

QUICK = {"heartbeat_s": 0.2, "suspect_after_s": 1.0, "outage_wait_s": 60}


async def during_outage(cluster, node, request, waited_s=0.0):
    """Starts the request while the node's link is down, and restores the link once it waits."""
    peers = cluster[node].runtime.cluster.peers
    cluster.network.cut = {frozenset((node, other)) for other in peers.others}
    await until(lambda: peers.silent == peers.others, 30, 0.02)
    running = asyncio.ensure_future(request)
    await until(lambda: peers.outages.waiting or running.done(), 30, 0.02)
    assert not running.done(), running.result()
    await asyncio.sleep(waited_s)
    cluster.network.cut = set()
    return await running


async def test_a_forwarded_push_waits_for_the_voters(tmp_path):
    async with forwarding_site(tmp_path, access_max_age_s=60, **QUICK) as site:
        ada = await site.account("ada")
        await site.create("ada/web", {"README.md": "hello\n"})
        outsider, _ = await site.places("ada/web")
        await site.cluster[outsider].service.access.try_refresh()
        url = site.url(outsider).replace("//", f"//x:{ada.token}@") + "/ada/web.git"
        push = asyncio.to_thread(git, "push", url, "main:topic", cwd=site.client("ada/web"))
        pushed = await during_outage(site.cluster, outsider, push)
        assert "[new branch]" in pushed.err


@pytest.mark.long
async def test_a_user_of_ssh_is_told_what_the_command_waits_for(tmp_path):
    need("ssh")
    async with ssh_site(tmp_path, nodes=(A, B, C), access_max_age_s=60, **QUICK) as here:
        listed = await during_outage(here.site.cluster, A, here.git("ls-remote", here.url), 1.5)
        assert here.tip in listed.out
        assert "gitquorum: waiting for node-2 or node-3" in listed.err


@pytest.mark.long
async def test_a_push_that_waits_for_its_home_goes_to_the_outpost_once_that_takes_over(tmp_path):
    async with world(tmp_path, outpost_after_s=3, outage_wait_s=60) as w:
        await w.add_outpost(writes="cut-off")
        bob = await w.clone("bob", B)
        tip = await bob.commit("eu")
        w.cluster.network.cut = {frozenset((A, B))}
        await until(lambda: w.cluster[B].runtime.cluster.peers.silent, 30, 0.02)
        await bob.push()
        assert w.refs("eu")["refs/heads/main"] == tip


@pytest.mark.long
async def test_a_probe_reports_an_outage_without_waiting_for_it(tmp_path):
    async with forwarding_site(tmp_path, nodes=(A, B, C), **QUICK) as site:
        ada = await site.account("ada")
        peers = site.cluster[A].runtime.cluster.peers
        site.cluster.network.cut = {frozenset((A, other)) for other in peers.others}
        await until(lambda: peers.silent == peers.others, 30, 0.02)
        health = asyncio.ensure_future(
            ask(site.apps[A], "GET", "/health", b"", {"Authorization": f"Bearer {ada.token}"})
        )
        await until(lambda: peers.outages.waiting or health.done(), 30, 0.02)
        assert not peers.outages.waiting
        await health
