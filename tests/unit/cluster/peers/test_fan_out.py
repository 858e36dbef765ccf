"""Tests how a node asks several nodes at once, and how it judges an answer without some of them."""

import asyncio
from dataclasses import fields
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from node.cluster.membership.restore import Restoring
from node.cluster.peers.fan_out import ask_each, ask_peers, covers_every_repository
from node.common.ports.errors import PeerUnreachable, ReadUnavailable, StorageError
from node.protocol.messages import AnyDownload, Query, Transaction
from node.protocol.model.ids import TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.queries import FileQuery
from node.protocol.wire import DirectRequest
from node.records.access.rules import Credential
from node.service.cluster.nodes import PlacementUpdate
from node.service.cluster.peer_requests import PeerService
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.moves import Placed
from tests.support.in_process.regions import Regions
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)
from tests.support.values.broker import EVERY_KIND
from tests.support.values.lfs import file_of
from tests.support.waiting import until


def answering_after(delays_s):
    async def ask(node):
        await asyncio.sleep(delays_s[node])
        return node

    return ask


@simulated
async def test_nodes_that_fail_decline_or_are_skipped_are_missing():
    errors = {"down": PeerUnreachable("down"), "broken": StorageError("bad"), "slow": TimeoutError}

    async def ask(node):
        if node in errors:
            raise errors[node]
        return None if node == "unable" else ()

    replies = await ask_each([*errors, "unable", "skipped", "well"], ask, skipped={"skipped"})
    assert replies.by_node == {"well": ()}
    assert replies.missing == {*errors, "unable", "skipped"}


@simulated
async def test_replies_keep_the_order_of_the_nodes():
    replies = await ask_each([C, A, B], answering_after({A: 2, B: 1, C: 3}))
    assert list(replies.by_node) == [C, A, B]


@pytest.mark.parametrize(
    ("limits", "answered", "took_s"),
    [
        ({"suffice": bool}, [A], 1),
        ({"suffice": bool, "patience_s": 3}, [A, B], 3),
        ({"suffice": lambda replies: B in replies, "patience_s": 1.5}, [A, B], 2),
        ({"limit_s": 5}, [A, B], 5),
        ({"patience_s": 100}, [A, B, C], 60),
    ],
)
@simulated
async def test_slow_nodes_are_awaited_only_while_they_are_needed(limits, answered, took_s):
    now = asyncio.get_running_loop().time
    began_at = now()
    tasks = asyncio.all_tasks()
    replies = await ask_each([A, B, C], answering_after({A: 1, B: 2, C: 60}), **limits)
    assert list(replies.by_node) == answered
    assert now() - began_at == pytest.approx(took_s, abs=0.01)
    assert asyncio.all_tasks() == tasks


@simulated
async def test_a_programming_error_is_not_taken_for_a_missing_node():
    with pytest.RaisesGroup(KeyError):
        await ask_each([A, B], answering_after({A: 1}))


@simulated
async def test_one_of_three_voters_may_be_missing_but_not_two():
    async with cluster_with_repository(settle_s=1) as cluster:
        peers = cluster[A].runtime.cluster.peers
        await cluster[C].crash()
        replies = await ask_peers(peers, Query(NAME.key), timeout_s=1)
        assert list(replies.by_node) == [B]
        assert replies.missing == {C}
        assert covers_every_repository(peers, {C})
        assert not covers_every_repository(peers, {B, C})


@simulated
async def test_raising_the_replicas_covers_nothing_until_the_copies_exist():
    async with Placed(3, replicas=1) as cluster:
        only_voter, other = cluster.first, cluster[cluster.second]
        await cluster[only_voter].crash()
        await other.service.nodes.set_placement("operator", PlacementUpdate(replicas=3))
        await other.crash()
        await other.start()
        await cluster.settle(60)
        peers = other.runtime.cluster.peers
        assert peers.nodes.copies == 3
        assert not covers_every_repository(peers, {only_voter})

        await cluster[only_voter].start()
        await cluster.wait_for(lambda: not peers.nodes.current.former_replicas)
        assert len(cluster.voters().nodes) == 3
        assert covers_every_repository(peers, {only_voter})


@simulated
async def test_a_node_that_is_still_restoring_does_not_vouch_for_the_new_copies(monkeypatch):
    restore = Restoring.restore

    async def only_the_list(restoring):
        return "not yet" if restoring._repository == NAME.key else await restore(restoring)

    async with Placed(5) as cluster:
        wiped, other = cluster[cluster.first], cluster[cluster.second]
        monkeypatch.setattr(Restoring, "restore", only_the_list)
        await wiped.crash()
        wiped.wipe()
        await wiped.start()
        await cluster.wait_for(lambda: cluster.progress(cluster.first).under_replicated)
        await other.service.nodes.set_placement("operator", PlacementUpdate(replicas=5))
        await cluster.settle(20)
        peers = other.runtime.cluster.peers
        assert len(cluster.voters().nodes) == 3
        assert not covers_every_repository(peers, {cluster.first, cluster.leaver})

        monkeypatch.undo()
        await cluster.wait_for(lambda: not peers.nodes.current.former_replicas)
        assert len(cluster.voters().nodes) == 5


@pytest.mark.slow
@simulated
async def test_a_gone_node_of_another_region_does_not_hold_up_the_new_copies():
    async with Regions(replace_after_s=60) as cluster:
        nodes = cluster[A].runtime.nodes
        await cluster[cluster.neighbor].crash()
        await cluster.wait_for(lambda: nodes.state(cluster.neighbor) == "gone")
        for replicas in (1, 3):
            await cluster[A].service.nodes.set_placement(
                "operator", PlacementUpdate(replicas=replicas)
            )
        assert nodes.may_hold_majority({B})
        await cluster.wait_for(lambda: not nodes.may_hold_majority({B}))


@simulated
async def test_added_nodes_cover_nothing_until_they_have_their_copies():
    async with InProcessCluster([A], replicas=3) as cluster:
        await cluster.create()
        await cluster.add_node()
        newest = cluster[await cluster.add_node()]
        nodes = newest.runtime.nodes
        assert nodes.copies == 3
        assert nodes.may_hold_majority({A})

        await until(lambda: not nodes.may_hold_majority({A}), timeout_s=200, every_s=0.05)
        assert len((await cluster.read(A)).voters.nodes) == 3


@simulated
async def test_a_transaction_is_not_called_unknown_while_its_only_copy_is_down():
    async with Placed(3, replicas=1) as cluster:
        outcome = await cluster.push(cluster.first, 2, 1)
        await cluster[cluster.first].crash()
        outcomes = cluster[cluster.second].service.outcomes
        with pytest.raises(ReadUnavailable, match=f"{cluster.first} did not answer"):
            await outcomes.transaction(outcome.txn, by=Credential(), conclusive=True)


@simulated
async def test_only_the_nodes_that_a_search_has_reached_make_it_conclusive():
    async with cluster_with_repository(settle_s=1) as cluster:
        lost = set()

        def lose_first_queries(sender, to, message):
            if isinstance(message, Transaction) and to not in lost:
                lost.add(to)
                return None
            return LATENCY_S

        cluster.network.rule = lose_first_queries
        outcomes = cluster[A].service.outcomes
        with pytest.raises(ReadUnavailable, match=f"{B}, {C} did not answer"):
            await outcomes.transaction(TxnId("tx-404"), by=Credential(), conclusive=True)
        await cluster.settle(10)
        assert await outcomes.transaction(TxnId("tx-404"), by=Credential(), conclusive=True) is None


@simulated
async def test_a_search_is_conclusive_without_a_region_that_has_only_read_replicas():
    async with Regions(far=1) as cluster:
        await cluster[cluster.replica].crash()
        outcomes = cluster[A].service.outcomes
        assert await outcomes.transaction(TxnId("tx-404"), by=Credential(), conclusive=True) is None


@simulated
async def test_a_search_needs_a_region_as_soon_as_a_repository_has_its_home_there():
    async with Regions(far=1) as cluster:
        names = cluster[cluster.replica].service.names
        name = RepositoryName.parse("acme/far")
        await names.create(name, by=Credential(), head=None, key=None, home="eu")
        await cluster[cluster.replica].crash()
        await cluster[A].runtime.cluster.catalog.refresh()
        assert not cluster[A].runtime.cluster.peers.pongs[cluster.replica].progress.voting

        outcomes = cluster[A].service.outcomes
        with pytest.raises(ReadUnavailable, match=f"{cluster.replica} did not answer"):
            await outcomes.transaction(TxnId("tx-404"), by=Credential(), conclusive=True)


@simulated
async def test_large_files_stay_while_all_nodes_of_a_smaller_region_are_down():
    """A repository whose home is there has only two voters."""
    async with Regions() as cluster:
        borrowed = cluster[A].runtime.serving.borrowed
        query = FileQuery((file_of(b"logo"),), lender=NAME.key)
        await cluster[cluster.replica].crash()
        assert await borrowed._ask_all(query) == set()
        await cluster[cluster.neighbor].crash()
        assert await borrowed._ask_all(query) == {file_of(b"logo").sha256}


async def test_every_direct_request_has_a_handler():
    parts = {field.name: AsyncMock() for field in fields(PeerService)}
    parts["peers"] = MagicMock()
    parts["fence"] = Mock()
    parts["history"].keepalives = Mock()
    service = PeerService(**parts)
    for message in EVERY_KIND:
        if isinstance(message, DirectRequest) and not isinstance(message, AnyDownload):
            assert await service.on_question(A, message) is not None
