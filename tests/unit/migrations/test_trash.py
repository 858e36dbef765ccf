"""A cluster that has only recorded the old default of ``trash_days`` gets a trash."""

import pytest

from node.records.access.records import SYSTEM
from node.records.access.rules import Credential
from node.records.catalog.repositories import TRASH_DAYS
from tests.support.in_process.runtime import A, InProcessCluster, simulated


async def record_old_default(cluster):
    await cluster[A].runtime.admin.writer.update(SYSTEM, lambda _: {TRASH_DAYS: b"0"})


async def days_after_restart(cluster):
    for box in cluster.boxes.values():
        await box.crash()
        await box.start()
        await cluster.settle(10)
    return cluster[A].runtime.cluster.catalog.lists.trash_days


@pytest.mark.parametrize(
    ("settings", "days"), [({}, 7), ({"trash_days": 0}, 0), ({"trash_days": 7}, 0)]
)
@simulated
async def test_an_old_zero_is_replaced_unless_the_settings_mention_the_trash(settings, days):
    async with InProcessCluster(**settings) as cluster:
        await record_old_default(cluster)
        assert await days_after_restart(cluster) == days


@pytest.mark.parametrize("has_old_default", [False, True])
@simulated
async def test_a_trash_that_was_turned_off_stays_off(has_old_default):
    async with InProcessCluster() as cluster:
        if has_old_default:
            await record_old_default(cluster)
        await cluster[A].service.names.set_trash_days(0, by=Credential())
        assert await days_after_restart(cluster) == 0
