"""Creations that wait together share a write of the list, and none is refused for another."""

import asyncio

import pytest

from node.cluster.replica.host import ReplicaHost
from node.common.ports.errors import ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Claim
from node.protocol.model.reasons import Reason
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import AccessRefused, Credential
from node.records.catalog.used_names import NameUsed
from node.service.records.access_edits import TokenRequest
from node.service.records.writer import RecordWriter
from node.service.repositories.reservations import GROUP_MAX
from tests.support.in_process.levels import lower_level
from tests.support.in_process.names import Client, parse
from tests.support.in_process.runtime import OPERATOR, A, B, C, InProcessCluster, simulated

NAMES = [f"acme/r{number}" for number in range(12)]


async def writes_since(cluster, version):
    """Returns how many tags each later write of the list has."""
    history = await cluster[A].journal.history(ACCESS_REPOSITORY.key, version, 1000)
    return [len(request.updates) for entry in history for request in entry.change.requests]


def list_version(cluster):
    return cluster[A].service.access.revision[1]


def kinds(outcomes):
    return [getattr(each, "kind", type(each)) for each in outcomes]


async def signed_in(cluster, account):
    edits = cluster[A].service.edits
    await edits.edit(OPERATOR, {account: {"kind": "user"}})
    token = await edits.create_token(OPERATOR, TokenRequest(account, "laptop", "all", None, False))
    return Client(cluster, by=Credential.of(token.secret))


@simulated
async def test_creations_that_arrive_together_write_in_groups():
    async with InProcessCluster(access="tokens") as cluster:
        client = Client(cluster)
        names = [f"acme/r{number}" for number in range(GROUP_MAX + 5)]
        version = list_version(cluster)
        outcomes = await asyncio.gather(*map(client.create, names))
        assert set(kinds(outcomes)) == {OutcomeKind.COMMITTED}
        assert await writes_since(cluster, version) == [GROUP_MAX, 5]
        for name in names:
            assert (await cluster.read(B, parse(name))).exists


@simulated
async def test_a_refused_creation_gets_its_own_error_and_the_others_succeed():
    async with InProcessCluster(access="tokens") as cluster:
        client = Client(cluster)
        await client.create("acme/old")
        await client.rename("acme/old", "acme/new")
        await asyncio.sleep(2)
        version = list_version(cluster)
        create = client.service.names.create
        names = ["acme/a", "acme/b", "acme/old", "acme/new", "acme/c", "acme/C", "acme/d"]
        outcomes = await asyncio.gather(
            *(create(parse(name), by=OPERATOR, head=None, key=None) for name in names),
            return_exceptions=True,
        )
        made, exists = OutcomeKind.COMMITTED, OutcomeKind.REJECTED
        assert kinds(outcomes) == [made, made, NameUsed, exists, made, exists, made]
        assert outcomes[5].code is Reason.REPOSITORY_EXISTS
        assert await writes_since(cluster, version) == [4]


@simulated
async def test_a_key_that_is_repeated_within_a_group_creates_one_repository():
    async with InProcessCluster(access="tokens") as cluster:
        client = Client(cluster)
        _, first, second = await asyncio.gather(
            client.create("acme/a"), client.create("acme/b", "key"), client.create("acme/b", "key")
        )
        assert first.kind is second.kind is OutcomeKind.COMMITTED
        assert first.txn == second.txn


@simulated
async def test_groups_on_all_nodes_give_each_name_to_one_creation():
    async with InProcessCluster(access="tokens") as cluster:
        clients = [Client(cluster, node) for node in (A, B, C)]
        outcomes = await asyncio.gather(*(each.create(name) for name in NAMES for each in clients))
        for first in range(0, len(outcomes), len(clients)):
            of_name = kinds(outcomes[first : first + len(clients)])
            assert of_name.count(OutcomeKind.COMMITTED) == 1
            assert of_name.count(OutcomeKind.REJECTED) == 2


@simulated
async def test_accounts_do_not_share_a_write():
    async with InProcessCluster(access="tokens") as cluster:
        clients = {name: await signed_in(cluster, name) for name in ("ada", "bob")}
        version = list_version(cluster)
        await asyncio.gather(
            *(each.create(f"{name}/r{n}") for n in range(4) for name, each in clients.items())
        )
        history = await cluster[A].journal.history(ACCESS_REPOSITORY.key, version, 100)
        requests = [request for entry in history for request in entry.change.requests]
        assert sorted(len(each.updates) for each in requests) == [4, 4]
        for request in requests:
            account = request.actor.partition("/")[0]
            assert all(f"/list/{account}/" in update.ref for update in request.updates)


@simulated
async def test_a_right_that_is_lost_while_the_group_waits_stops_only_its_own_creation():
    async with InProcessCluster(access="tokens") as cluster:
        ada = await signed_in(cluster, "ada")
        edit = cluster[A].service.edits.edit
        await edit(OPERATOR, {"acme": {"kind": "group", "members": {"ada": "admin"}}})
        write = RecordWriter.write
        revoked = []

        async def write_after_revocation(writer, actor, admit, tags, *rest):
            if len(tags) == 4 and not revoked:
                revoked.append(actor)
                await edit(OPERATOR, {"acme": {"members": {"ada": None}}})
            return await write(writer, actor, admit, tags, *rest)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(RecordWriter, "write", write_after_revocation)
            outcomes = await asyncio.gather(
                *map(ada.create, ("ada/a", "ada/b", "acme/c", "ada/d")), return_exceptions=True
            )
        made = OutcomeKind.COMMITTED
        assert revoked
        assert kinds(outcomes) == [made, made, AccessRefused, made]
        assert ada.lists.get("acme/c") is None


@pytest.mark.parametrize("failure", [ReadUnavailable("planted"), asyncio.CancelledError()])
@simulated
async def test_the_members_write_alone_if_their_group_fails_or_its_first_member_leaves(failure):
    async with InProcessCluster(access="tokens") as cluster:
        client = Client(cluster)
        write = RecordWriter.write
        failed = []

        async def fail_shared_write(writer, actor, admit, tags, *rest):
            if len(tags) == len(NAMES):
                failed.append(actor)
                raise failure
            return await write(writer, actor, admit, tags, *rest)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(RecordWriter, "write", fail_shared_write)
            outcomes = await asyncio.gather(*map(client.create, NAMES), return_exceptions=True)
        assert len(failed) == 1
        assert set(kinds(outcomes[1:])) == {OutcomeKind.COMMITTED}
        has_left = isinstance(failure, asyncio.CancelledError)
        assert (client.lists.get(NAMES[0]) is None) == has_left


@simulated
async def test_the_request_that_lists_a_repository_creates_it_without_a_claim():
    async with InProcessCluster(access="tokens") as cluster:
        cluster.network.log.clear()
        outcome = await Client(cluster).create("acme/new")
        assert str(outcome.certificate.ballot) == f"0.{A}.1"
        claims = [each for *_, each in cluster.network.log if isinstance(each, Claim)]
        assert "acme/new" not in {each.repository for each in claims}


@simulated
async def test_of_rival_creations_only_one_gets_round_0(monkeypatch):
    takers = []
    take = ReplicaHost.take_first_round

    def record(replica):
        takers.append(replica.repository)
        take(replica)

    monkeypatch.setattr(ReplicaHost, "take_first_round", record)
    async with InProcessCluster(access="tokens") as cluster:
        clients = [Client(cluster, node) for node in (A, B, C) * 2]
        creations = (client.create(name) for name in NAMES for client in clients)
        outcomes = await asyncio.gather(*creations)
        assert kinds(outcomes).count(OutcomeKind.COMMITTED) == len(NAMES)
        assert sorted(takers) == sorted(NAMES)


@simulated
async def test_an_id_that_is_used_again_needs_a_claim():
    async with InProcessCluster(access="tokens") as cluster:
        await Client(cluster).create("acme/again")
        await Client(cluster).delete("acme/again", permanent=True)
        outcome = await Client(cluster, B).create("acme/again")
        assert outcome.certificate.ballot.round > 0


@simulated
async def test_round_0_needs_level_10():
    async with InProcessCluster(access="tokens") as cluster:
        await lower_level(cluster)
        outcome = await Client(cluster).create("acme/new")
        assert outcome.certificate.ballot.round > 0
