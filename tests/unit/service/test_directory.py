"""Tests lookup, listing and readiness in clusters where each repository is stored on only some of
the nodes."""

import asyncio

import pytest

from api.rest.repositories.reads import _listed
from node.cluster.peers.fan_out import ask_peers
from node.common.ports.errors import ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.records.catalog.node_edits import NodeChangeRefused
from node.service.cluster import nodes
from node.service.read import directory
from node.service.routing import Elsewhere, RoutedRequest, require_local
from node.service.write.command import Command
from tests.support.in_process.moves import Placed
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)

SEVEN = tuple(f"node-{number}" for number in range(1, 8))


async def voters_of(cluster, name=NAME, through=A):
    return (await cluster[through].service.directory.where(name))[0].voters.nodes


@simulated
async def test_every_node_lists_every_repository_even_when_its_voters_are_down(monkeypatch):
    monkeypatch.setattr(directory, "ROWS", 2)
    async with InProcessCluster(SEVEN, replicas=3) as cluster:
        names = [RepositoryName("ada", f"R{number}") for number in range(9)]
        for name in names:
            await cluster.create(A, name)
            await cluster.settle(0.1)
        for box in cluster.boxes.values():
            pages = [
                await box.service.directory.repositories(after, size)
                for after, size in (("", 5), ("ada/r4", 4))
            ]
            assert [(each.name, each.position.version) for page in pages for each in page] == [
                (str(name), 1) for name in names
            ]
            latest = [
                each.name
                async for each in box.service.contents.latest()
                if each.repository != ACCESS_REPOSITORY.key
            ]
            assert latest == [str(name) for name in reversed(names)]

        for voter in await voters_of(cluster, names[0]):
            await cluster[voter].crash()
        service = next(box.service for box in cluster.boxes.values() if box.up)
        assert [
            (each.name, each.position.version)
            for each in await service.directory.repositories("", 1)
        ] == [(str(names[0]), 0)]
        (unknown,) = await service.directory.repositories("", 1)
        assert _listed(unknown)["version"] is None
        with pytest.raises(ReadUnavailable):
            await service.directory.where(names[0])


@pytest.mark.slow
@simulated
async def test_a_node_is_ready_for_writes_only_if_the_access_records_have_a_quorum():
    async with InProcessCluster(SEVEN, replicas=3, access="tokens") as cluster:
        operator = Credential(operator=A)
        for number in range(8):
            await cluster[A].service.names.create(
                RepositoryName("ada", f"r{number}"), by=operator, head=None, key=None
            )
        await cluster.rebalanced()
        voters = await voters_of(cluster, ACCESS_REPOSITORY)
        writer, listener = (cluster[node] for node in SEVEN if node not in voters)
        assert (
            await writer.service.edits.edit(operator, {"bob": {"kind": "user"}})
        ).kind is OutcomeKind.COMMITTED
        await cluster.settle(0.1)  # shorter than the lag detector's delay
        assert listener.service.access.state.user("bob")

        for node in (writer.node, listener.node, *voters[:2]):
            await cluster[node].crash()
        await cluster.settle()
        states = [cluster[node].service.status.state() for node in voters[2:]]
        assert {(state.write_ready, state.voters, state.quorum) for state in states} == {
            (True, voters, 3)
        }
        assert (
            "no quorum is reachable for"
            in max(states, key=lambda state: state.without_quorum).problem
        )
        await cluster[voters[2]].crash()
        await cluster.settle()
        assert not cluster[voters[3]].service.status.state().write_ready


@pytest.mark.slow
@simulated
async def test_a_push_survives_the_replacement_of_all_its_voters():
    async with InProcessCluster(SEVEN[:6], replicas=3) as cluster:
        await cluster.create()
        old = await voters_of(cluster)
        new = tuple(node for node in cluster.nodes if node not in old)
        box = cluster[old[0]]

        async def slow_pack():
            yield bytes(100_000)
            for node in old:
                await cluster.drain(node)
            await cluster.settle(90)
            assert await voters_of(cluster, through=old[1]) == new
            yield bytes(100_000)

        with RoutedRequest(box.service.routing):
            await require_local(NAME.key)
            outcome = await push_to(box.service, NAME, [Command(MAIN, oid(0), oid(1))], slow_pack())
        assert outcome.kind is OutcomeKind.COMMITTED
        assert await cluster.main(new[0]) == 1
        await cluster.rebalanced()
        assert not (await box.replica()).has_copy
        with RoutedRequest(box.service.routing), pytest.raises(Elsewhere):
            await require_local(NAME.key)
        service = cluster[new[0]].service
        assert [
            await service.overview.flaw(entry)
            for entry in await service.inspector.history(NAME, 0, 10)
        ] == [None] * 5


@simulated
async def test_a_node_removal_resumes_where_it_stopped_only_if_retried_promptly(monkeypatch):
    monkeypatch.setattr(nodes, "PAGE", 1)
    monkeypatch.setattr(nodes, "CHECK_S", 0)
    async with InProcessCluster(SEVEN[:4], replicas=3) as cluster:
        for name in "ab":
            await cluster.create(A, RepositoryName("ada", name))
        await cluster.drain(B)
        await cluster.rebalanced()
        for pause_s, reached in (0, "ada/a"), (nodes.RESUME_S + 1, "ada/a"), (0, "ada/b"):
            await cluster.settle(pause_s)
            with pytest.raises(
                NodeChangeRefused, match=f"up to {reached}; repeat the request at once"
            ):
                await cluster[A].service.nodes.remove("operator", B)
        await cluster[A].service.nodes.remove("operator", B)
        assert B in cluster[A].runtime.cluster.nodes.current.having("removed")


@simulated
async def test_the_replicas_are_listed_although_a_handover_commits_meanwhile(monkeypatch):
    async with Placed() as cluster:
        inspector = cluster[cluster.first].service.inspector
        before = cluster.voters().nodes
        asked = asyncio.Event()

        async def late(*question, **limits):
            asked.set()
            await cluster.moved()
            return await ask_peers(*question, **limits)

        monkeypatch.setattr("node.service.read.inspector.ask_peers", late)
        listing = asyncio.create_task(inspector.replicas(NAME))
        await asked.wait()
        await cluster.begin_move()
        assert tuple(each.node for each in await listing) == before != cluster.voters().nodes


@simulated
async def test_a_lookup_waits_for_a_slow_voter_until_it_falls_silent(monkeypatch):
    async with Placed() as cluster:
        locator = cluster[cluster.spare].runtime.cluster.locator
        clock = cluster[A].clock
        asked = []
        answer = directory.Directory._read

        async def slow(self, repository, fresh):
            if self._config.me != cluster.spare:
                asked.append(self._config.me)
                await asyncio.sleep(20)
            return await answer(self, repository, fresh)

        monkeypatch.setattr(directory.Directory, "_read", slow)
        assert (await locator.find(NAME.key, fresh=True)).exists
        finding = asyncio.create_task(locator.find(NAME.key, fresh=True))
        began_at = clock.now()
        await cluster.wait_for(lambda: len(asked) == 2)
        cluster.lose(lambda sender, to, _: asked[1] in (sender, to))
        assert (await finding).exists
        assert len(asked) == 3
        assert clock.now() - began_at < 30
