"""A node that runs for years must not keep old versions of the access records in memory."""

import asyncio
import gc

from node.records.access.records import tag_of
from node.records.access.terms import Stored
from node.service.records.access_edits import TokenRequest
from node.storage.journal.tables.stored_refs import StoredRefs
from tests.support.in_process.runtime import OPERATOR, simulated
from tests.unit.service.delivery.hook_cluster import HookCluster


def alive(kind):
    gc.collect()
    return [each for each in gc.get_objects() if type(each) is kind]


@simulated
async def test_no_component_keeps_an_old_value_of_the_access_refs():
    """With the real journal, one such value keeps the rows of all later changes (N7)."""
    async with HookCluster() as world:
        await world.edit({"first-sign": {"kind": "user"}})
        for box in world.boxes.values():
            await box.release().stop()
            await box.start()
        await asyncio.sleep(10)
        await world.make("bob/web")
        await world.hook("bob/web")
        await world.edit({"second-sign": {"kind": "user"}})
        await asyncio.sleep(120)

        in_memory = (refs._differing for refs in alive(StoredRefs))
        own = [tags for tags in in_memory if tag_of("first-sign") in tags]
        assert {tag_of("second-sign") in tags for tags in own} == {True}


@simulated
async def test_superseded_versions_of_a_record_are_not_cached():
    async with HookCluster() as world:
        await world.edit({"busy-holder": {"kind": "user"}})
        for number in range(12):
            wish = TokenRequest("busy-holder", f"job-{number}", None, None, False, minutes=60)
            await world.service.edits.create_token(OPERATOR, wish)
            assert world.service.access.state.record("busy-holder")
        versions = {each.blob for each in alive(Stored) if each.name == "busy-holder"}
        assert 1 <= len(versions) <= 3
