"""Until a deletion has its label, a node with an older list may acknowledge a push. So no read may
report the repository as absent before that (N5)."""

import asyncio

import pytest

from node.cluster.peers.outages import Outages
from node.common.ports.errors import ReadUnavailable, RepositoryAbsent
from node.protocol.consensus.outcome import OutcomeKind
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from tests.support.in_process.moves import Placed
from tests.support.in_process.runtime import NAME, simulated

SLOW_S = 4.0
"""Another node finishes an abandoned deletion only after a longer time."""
ON_ANY_NODE = pytest.mark.parametrize("role", ["second", "spare"])
IN_ANY_WAY = pytest.mark.parametrize("permanent", [False, True])


async def delete_without_label(cluster, permanent):
    """Returns the function that finishes the deletion."""
    names = cluster[cluster.first].service.names

    async def unreachable(*_):
        raise ReadUnavailable("the voters are silent")

    names.transitions.complete = unreachable
    outcome = await names.delete(NAME, by=Credential(), key=None, permanent=permanent)
    assert outcome.kind is OutcomeKind.UNKNOWN
    return lambda: names.transitions.finish(NAME.key, early=True)


async def look_up(service, consistency=Consistency.LINEARIZABLE):
    await service.access.refresh()
    name = await service.access.resolve(NAME, Credential())
    return await service.reads.require_exists(name, consistency)


@ON_ANY_NODE
@IN_ANY_WAY
@simulated
async def test_a_read_is_refused_if_the_label_lacks_a_majority(role, permanent, monkeypatch):
    async with Placed() as cluster:
        service = cluster[getattr(cluster, role)].service
        await delete_without_label(cluster, permanent)
        await service.access.refresh()
        monkeypatch.setattr(Outages, "lacks", lambda *_: True)
        with pytest.raises(ReadUnavailable, match="is being deleted"):
            await look_up(service)
        with pytest.raises(RepositoryAbsent):
            await look_up(service, Consistency.LOCAL)


@ON_ANY_NODE
@IN_ANY_WAY
@simulated
async def test_a_read_waits_for_a_slow_label(role, permanent):
    async with Placed() as cluster:
        finish = await delete_without_label(cluster, permanent)
        reading = asyncio.create_task(look_up(cluster[getattr(cluster, role)].service))
        await asyncio.sleep(SLOW_S)
        assert not reading.done()
        await finish()
        with pytest.raises(RepositoryAbsent):
            await reading


@ON_ANY_NODE
@simulated
async def test_a_read_waits_until_another_node_has_finished_an_abandoned_deletion(role):
    async with Placed() as cluster:
        await delete_without_label(cluster, permanent=False)
        with pytest.raises(RepositoryAbsent):
            await look_up(cluster[getattr(cluster, role)].service)
        assert cluster[cluster.second].service.reads.peek(NAME).labeled


@ON_ANY_NODE
@simulated
async def test_a_repository_stays_absent_while_it_is_purged_from_the_trash(role, monkeypatch):
    async with Placed() as cluster:
        finish = await delete_without_label(cluster, permanent=False)
        await finish()
        outcome = await cluster[cluster.first].service.names.purge(NAME.key, by=Credential())
        assert outcome.kind is OutcomeKind.UNKNOWN
        monkeypatch.setattr(Outages, "lacks", lambda *_: True)
        with pytest.raises(RepositoryAbsent):
            await look_up(cluster[getattr(cluster, role)].service)


@simulated
async def test_a_voter_reports_a_finished_deletion_without_waiting():
    async with Placed() as cluster:
        finish = await delete_without_label(cluster, permanent=False)
        await finish()
        service = cluster[cluster.first].service
        with pytest.raises(RepositoryAbsent):
            await look_up(service)
        assert service.access.state.lists.get(NAME.key).pending
