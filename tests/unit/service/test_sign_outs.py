"""Signing out ends one session on every node, and nothing revives it."""

import asyncio
from dataclasses import replace

import pytest

from node.common.ports.errors import Busy, NodeError
from node.records.access.credentials import sign_outs
from node.records.access.credentials.sign_outs import LISTED_MAX, Session
from node.records.access.rules import SELF, Credential, Right, Ruling
from node.records.catalog.repositories import Lists
from node.service.records.access_edits import TokenRequest
from node.service.sign_in.sign_outs import BURST
from tests.support.in_process.levels import unfinalized
from tests.support.in_process.runtime import (
    OPERATOR,
    A,
    B,
    C,
    InProcessCluster,
    MemoryFolder,
    simulated,
)


async def token(cluster):
    edits = cluster[A].service.edits
    await edits.edit(OPERATOR, {"ada": {"kind": "user"}})
    made = await edits.create_token(OPERATOR, TokenRequest("ada", "browser", "read", None, False))
    await cluster.settle(1)
    return Credential.of(made.secret)


def sign_in(box, by):
    return box.service.access.begin_session(by)


async def sign_out(box, cookie):
    return await box.service.sign_ins.sign_outs.end(cookie)


async def works(box, cookie):
    access = box.service.access
    decision = await access.decide(access.session(cookie), Right.FETCH, SELF)
    return decision.answer is Ruling.ALLOWED


@pytest.mark.parametrize("is_operator", [False, True])
@simulated
async def test_a_sign_out_ends_only_that_session_also_on_a_node_that_was_down(is_operator):
    async with InProcessCluster(access="tokens") as cluster:
        by = OPERATOR if is_operator else await token(cluster)
        ended, other = sign_in(cluster[A], by), sign_in(cluster[A], by)
        await cluster[C].crash()
        assert await sign_out(cluster[B], ended)
        assert not await works(cluster[B], ended)
        await cluster[C].start()
        await cluster.settle()
        for node in cluster.nodes:
            assert not await works(cluster[node], ended)
            assert await works(cluster[node], other)


@simulated
async def test_a_sign_out_without_a_majority_fails_and_can_be_repeated():
    async with InProcessCluster(access="tokens") as cluster:
        cookie = sign_in(cluster[A], await token(cluster))
        for node in (B, C):
            await cluster[node].crash()
        with pytest.raises(NodeError):
            await sign_out(cluster[A], cookie)
        await cluster[B].start()
        await cluster.settle()
        assert await sign_out(cluster[A], cookie)
        assert not await works(cluster[A], cookie)


@simulated
async def test_a_cluster_that_starts_from_cold_copies_ends_all_sessions():
    async with InProcessCluster(access="tokens") as cluster:
        by = await token(cluster)
        cookie = sign_in(cluster[A], by)
        await cluster.settle()
        for node in cluster.nodes:
            await cluster[node].crash()
        for node in cluster.nodes:
            file = cluster[node].data_stamp
            file.stamp = replace(file.stamp, is_copy=True)
            await cluster[node].start()
        await cluster.settle()
        assert not await works(cluster[B], cookie)
        assert await works(cluster[B], sign_in(cluster[A], by))


@simulated
async def test_another_cluster_with_the_same_keys_accepts_no_session():
    """A restore founds such a cluster."""
    async with InProcessCluster((A,), access="tokens") as cluster:
        cookie = sign_in(cluster[A], OPERATOR)
        await cluster[A].crash()
        cluster[A].wipe()
        cluster[A].key = MemoryFolder()
        await cluster[A].start()
        await cluster.settle()
        assert await works(cluster[A], sign_in(cluster[A], OPERATOR))
        assert not await works(cluster[A], cookie)


@simulated
async def test_a_session_from_before_the_level_ends_when_the_cluster_is_finalized():
    async with unfinalized(access="tokens") as cluster:
        cookie = sign_in(cluster[A], await token(cluster))
        assert not await sign_out(cluster[A], cookie)
        assert await works(cluster[A], cookie)
        await cluster[A].service.upgrade.finalize(10)
        await cluster.settle()
        assert not await works(cluster[B], cookie)


@simulated
async def test_a_holder_cannot_keep_the_access_records_busy():
    async with InProcessCluster((A,), access="tokens") as cluster:
        by = await token(cluster)
        for _ in range(BURST):
            await sign_out(cluster[A], sign_in(cluster[A], by))
        more = (sign_out(cluster[A], sign_in(cluster[A], by)) for _ in range(10))
        results = await asyncio.gather(*more, return_exceptions=True)
        assert any(isinstance(each, Busy) for each in results)


def after_ending(lists, session, now_ms=0):
    records = sign_outs.ending(lists, session, session.origin, now_ms)
    return Lists(cluster={**lists.cluster, **records})


def test_the_list_is_bounded_and_forgets_no_session_before_it_expires():
    sessions = [Session(f"{n:016}", "ada", "here", n, 1000 + n) for n in range(10 * LISTED_MAX)]
    neighbor = Session("1", "adam", "here", 0, 5000)
    lists = Lists()
    for session in sessions:
        lists = after_ending(lists, session)
    assert all(sign_outs.has_ended(lists, each, "here") for each in sessions)
    assert not sign_outs.has_ended(lists, sessions[-2]._replace(id="recent"), "here")
    assert not sign_outs.has_ended(lists, neighbor, "here")
    (record,) = lists.cluster.values()
    assert len(record) < 40 * LISTED_MAX

    (record,) = after_ending(lists, neighbor, now_ms=2000).cluster.values()
    assert b'"ada"' not in record
