"""Counts the writes and the pauses for which a change of a repository's name or state waits."""

import asyncio

import pytest

from node.records.access.rules import Credential, Right
from node.service.access import authorizer
from node.service.read.reads import Consistency
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.accounts import SITE, WEB, with_web
from tests.support.in_process.names import Client, committed, parse
from tests.support.in_process.runtime import OPERATOR, B, C, simulated

LONG_PAUSE_S = 1.5
"""In simulated time, this is far more than all the messages of one request take."""


async def pauses_in(work):
    now = asyncio.get_running_loop().time
    began_at = now()
    await work
    return (now() - began_at) // LONG_PAUSE_S


def list_version(client):
    return client.service.access.revision[1]


async def label_of(client):
    return (await client.service.reads.read(parse(WEB), Consistency.LINEARIZABLE)).labeled


@simulated
async def test_only_refusals_wait_for_the_pause_between_queries():
    async with with_web(access="tokens") as (_, client):
        access = client.service.access
        edit = client.service.edits.edit
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(authorizer, "PAUSE_S", LONG_PAUSE_S)
            writes = (
                lambda: client.create("acme/new"),
                lambda: client.rename(WEB, SITE),
                lambda: edit(OPERATOR, {SITE: {"about": "a site"}}),
                lambda: client.delete(SITE),
            )
            for write in writes:
                await access.refresh()
                await access.refresh()
                assert await pauses_in(write()) == 0

            await access.refresh()
            await access.refresh()

            async def refuse_thrice():
                for _ in range(3):
                    await access.decide(Credential.of("wrong"), Right.FETCH, WEB)

            assert await pauses_in(refuse_thrice()) >= 1


@pytest.mark.parametrize("deletes", [False, True])
@simulated
async def test_a_client_waits_for_one_write_of_the_list_and_for_the_label(deletes):
    async with with_web() as (cluster, client):
        await cluster.settle(1)
        before = list_version(client)
        committed(await (client.delete(WEB) if deletes else client.rename(WEB, SITE)))
        assert list_version(client) == before + 1
        assert client.service.reads.peek(parse(WEB)).labeled == before + 1
        await cluster.settle(1)
        assert list_version(client) == before + 2
        assert not client.lists.get(WEB).pending


@simulated
async def test_the_next_transition_clears_the_previous_one_in_its_own_write():
    async with with_web() as (cluster, client):
        await cluster.settle(1)
        before = list_version(client)
        committed(await client.rename(WEB, SITE))
        committed(await Client(cluster, B).delete(SITE))
        last = Client(cluster, C)
        committed(await last.undelete(WEB, WEB))
        assert list_version(last) == before + 3
        assert await label_of(last) == before + 3
        await cluster.settle(1)
        assert list_version(last) == before + 4


@simulated
async def test_a_former_name_can_be_taken_at_once():
    async with with_web() as (cluster, client):
        committed(await client.rename(WEB, SITE))
        other = Client(cluster, B)
        committed(await other.create(WEB))
        assert await other.main(SITE) == 1
        assert await other.main(WEB) == 0


@simulated
async def test_both_rounds_of_a_rename_are_claimed_beside_other_work():
    """The round trips are both reads at once, the write of the list, and the label."""
    async with with_web() as (cluster, _):
        now = asyncio.get_running_loop().time
        began_at = now()
        committed(await Client(cluster, B).rename(WEB, SITE))
        assert round((now() - began_at) / (2 * LATENCY_S)) == 3
