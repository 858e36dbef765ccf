"""The nemesis's users who share a token, on three nodes in this process."""

import asyncio
import json
import os
from contextlib import asynccontextmanager
from functools import partial
from math import inf

import pytest

from node.protocol.messages import Ping, Pong
from tests.longruns.nemesis.balancer import Balancer, Drop
from tests.longruns.nemesis.checks.chains import Change
from tests.longruns.nemesis.checks.refusals import Outage
from tests.longruns.nemesis.checks.reports import Told
from tests.longruns.nemesis.clients import Recorder
from tests.longruns.nemesis.history import History
from tests.longruns.nemesis.team import REPOSITORY, Team
from tests.support.asgi import ask
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A, B, C

pytestmark = pytest.mark.slow

SEED = int(os.environ.get("GITQUORUM_TEST_SEED", "1"))
NODES = {1: A, 2: B, 3: C}
LATE_S = 1.2


@asynccontextmanager
async def lagging(network, node):
    """The node is cut off until it asks about the repository after the block.
    The answers are late."""
    loop = asyncio.get_running_loop()

    def missing(sender, to, message):
        return None if node in (sender, to) else LATENCY_S

    def until_asked(sender, to, message):
        if sender == node and getattr(message, "repository", None) == REPOSITORY:
            network.rule = partial(late, loop.time() + LATE_S)
            return LATENCY_S
        return missing(sender, to, message)

    def late(mended_at, sender, to, message):
        left_s = mended_at - loop.time()
        if to != node or left_s <= 0:
            return LATENCY_S
        # A late heartbeat would make the nodes expect slow answers in the next round.
        return None if isinstance(message, Ping | Pong) else left_s

    network.rule = missing
    yield
    network.rule = until_asked


async def act_together(team):
    await asyncio.gather(*map(team.act, team.users))


async def work(team, balancer):
    """Lets the users work alone, then together, then until each way to lose an answer has
    struck."""
    for _ in range(15):
        await team.act(team.users[0])
    for _ in range(4):
        await act_together(team)
    for drop in Drop:
        balancer.drop = drop
        while sum(post.dropped == drop.value for each in team.reports for post in each.posts) < 3:
            await act_together(team)
    balancer.drop = None


async def test_git_reports_the_truth_to_users_who_share_a_token(tmp_path):
    # Like a paused node, a lagging one must not notice that it is cut off.
    async with forwarding_site(tmp_path, tuple(NODES.values()), suspect_after_s=30) as site:
        owner = await site.account("team")
        await site.create(REPOSITORY)
        balancer = Balancer({number: site.url(node) for number, node in NODES.items()}, SEED)
        recorder = Recorder(History())
        team = Team(balancer, recorder, tmp_path, SEED, size=3)
        try:
            await team.open(owner.token)
            await work(team, balancer)
            outage = Outage("lag", recorder.now(), inf)
            for _ in range(2):
                has_moved = await team.roll_back(3, partial(lagging, site.cluster.network, C))
                assert has_moved, team.reports[-4:]
        finally:
            await team.close()
        path = f"/repos/{REPOSITORY}/history?limit=200"
        answer = await ask(
            site.apps[A], "GET", path, headers={"Authorization": f"Bearer {owner.token}"}
        )
    chain = [Change.of_json(each) for each in json.loads(answer.body)["changes"]]
    violations = team.judge(chain, [outage])
    assert not violations, "\n".join([f"seed {SEED}", *violations])
    assert set(team.counts) == set(Told)
