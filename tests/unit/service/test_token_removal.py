"""The cluster removes the job tokens that no later job has purged."""

import gc
import weakref

import pytest

from node.records.access import parts
from node.records.access.entries import PART_PREFIX
from node.records.access.records import tokens_of
from node.records.access.rules import Credential
from node.records.catalog.repository_edits import DAY_MS
from node.service.records.access_edits import TokenRequest
from tests.support.in_process.accounts import WEB
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import OPERATOR, A, B, InProcessCluster, simulated


async def remaining(cluster, *days_ahead):
    """Sets the clock of each node, and returns the tokens that a round leaves."""
    for box, days in zip(cluster.boxes.values(), days_ahead, strict=True):
        box.clock.ahead_ms = days * DAY_MS
    await cluster.settle(5)
    await cluster[A].runtime.admin.token_removal.round()
    return sorted(tokens_of(cluster[A].service.access.state.record(WEB)))


@pytest.mark.parametrize("in_part", [False, True])
@simulated
async def test_a_job_token_is_removed_a_week_after_it_has_expired(monkeypatch, in_part):
    monkeypatch.setattr(parts, "INLINE_MAX", 1 if in_part else 100)
    monkeypatch.setattr("node.service.records.token_removal.PURGED_MAX", 1)
    lifetimes = {"daily": None, "job-1": 1, "job-2": 1, "long-job": 5 * 1440}
    async with InProcessCluster(access="tokens") as cluster:
        committed(await Client(cluster, A, OPERATOR).create(WEB))
        for name, minutes in lifetimes.items():
            wish = TokenRequest(WEB, name, "write", days=1, rotate=False, minutes=minutes)
            await cluster[A].service.edits.create_token(OPERATOR, wish)

        assert await remaining(cluster, 400, 0, 0) == list(lifetimes)
        assert await remaining(cluster, 6, 6, 6) == list(lifetimes)
        assert await remaining(cluster, 8, 8, 8) == ["daily", "long-job"]
        tags = [tag for tag in cluster[A].service.access.refs if tag.startswith(PART_PREFIX)]
        assert len(tags) == (2 if in_part else 0)


@simulated
async def test_no_node_keeps_the_superseded_records_of_past_jobs():
    """A component that held on to an old state would keep all later records in memory."""
    async with InProcessCluster(access="tokens") as cluster:
        committed(await Client(cluster, A, OPERATOR).create(WEB))
        indexes = [box.service.access._follower._list for box in cluster.boxes.values()]
        superseded = [weakref.ref(index.superseded) for index in indexes]
        for number in range(5):
            wish = TokenRequest(WEB, f"job-{number}", "write", days=1, rotate=False, minutes=1)
            made = await cluster[A].service.edits.create_token(OPERATOR, wish)
            job = Client(cluster, B, Credential.of(made.secret))
            assert await job.main(WEB) == 0
        await cluster.settle(5)
        gc.collect()
        assert [each() for each in superseded] == [None] * 3
