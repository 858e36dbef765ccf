"""Tests the repository list, renames and the trash with a simulated clock (N1–N6)."""

import asyncio

import pytest

from node.common.ports.errors import ReadUnavailable, RepositoryAbsent
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Prepare
from node.protocol.model.change import ChangeKind
from node.protocol.model.reasons import Reason
from node.protocol.model.table import SMALL_MAX, Table
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import AccessRefused, Credential
from node.records.catalog import repository_edits as naming
from node.records.catalog.repository_edits import NameTaken
from node.service.read.reads import Consistency
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.accounts import SITE, TARGET, WEB, account, holder, with_web
from tests.support.in_process.names import Client, committed, parse, race
from tests.support.in_process.runtime import OPERATOR, A, B, C, InProcessCluster, simulated
from tests.support.waiting import until


def hide_list(cluster, node):
    """Drops the node's incoming and outgoing messages about ``gitquorum/access``."""
    cluster.network.rule = lambda sender, to, message: (
        None
        if node in (sender, to) and getattr(message, "repository", "") == ACCESS_REPOSITORY.key
        else LATENCY_S
    )


def overtake(client, work):
    """Simulates a race: runs ``work`` just before the client submits its next write."""
    writes = client.service.writes

    async def later(*arguments, **options):
        del writes.submit
        committed(await work)
        return await writes.submit(*arguments, **options)

    writes.submit = later


def reveal_list(cluster):
    cluster.network.rule = lambda *_: LATENCY_S


@pytest.mark.long
@simulated
async def test_only_one_node_wins_when_two_nodes_race_for_a_name():
    assert len(await race(8, seed=1)) > 2


@simulated
async def test_settings_follow_a_repository_to_its_new_name():
    async with with_web(access="tokens") as (cluster, client):
        await client.service.edits.edit(OPERATOR, {WEB: {"public": True}})
        deployer = await holder(cluster, WEB)
        stranger = Client(cluster, C, Credential())
        committed(await client.rename(WEB, SITE))
        committed(await deployer.push(WEB, 2, 1))
        await client.service.edits.edit(OPERATOR, {WEB: {"about": "by its old name"}})
        committed(await client.create(WEB))
        await cluster.settle(1)
        assert await stranger.main(SITE) == 2
        assert await client.main(WEB) == 0
        assert client.service.access.state.named(SITE).about == "by its old name"
        for outsider in (stranger, deployer):
            with pytest.raises(AccessRefused):
                await outsider.main(WEB)
        log = await client.service.access_log.page(0, 100, Consistency.LINEARIZABLE, client="ada")
        assert {each.name for each in log.changes} == {WEB, SITE}


@simulated
async def test_a_concurrent_rename_leaves_no_setting_under_the_old_name():
    async with with_web(access="tokens") as (cluster, client):
        other = Client(cluster, B)
        overtake(other, client.rename(WEB, SITE))
        committed(await other.service.edits.edit(OPERATOR, {WEB: {"archived": True}}))
        assert set(other.service.access.state.records) == {SITE}
        overtake(client, other.service.edits.edit(OPERATOR, {SITE: {"public": True}}))
        committed(await client.rename(SITE, WEB))
        assert set(client.service.access.state.records) == {WEB}


@simulated
async def test_a_transfer_requires_rights_for_both_owners_and_drops_the_old_grants():
    async with with_web(access="tokens") as (cluster, client):
        old = await account(cluster, "acme")
        new = await account(cluster, "bob")
        deployer = await holder(cluster, WEB)
        await client.service.edits.edit(
            OPERATOR, {WEB: {"grants": {"bob": "admin"}, "about": "stays"}}
        )
        for owner in (old, new):
            with pytest.raises(AccessRefused):
                await owner.rename(WEB, "bob/web")
        with pytest.raises(AccessRefused, match="reserved"):
            await client.rename(WEB, str(ACCESS_REPOSITORY))
        committed(await client.rename(WEB, "eve/web", keep_access=True))
        assert await deployer.main(WEB) == 1
        committed(await client.rename(WEB, "bob/web"))
        await cluster.settle(1)
        assert await new.main(WEB) == 1
        assert client.service.access.state.named("bob/web").about == "stays"
        for outsider in (old, deployer):
            with pytest.raises(AccessRefused) as refused:
                await outsider.main(WEB)
            assert "bob" not in str(refused.value)
        committed(await old.create(WEB))


@pytest.mark.parametrize("reused", [False, True])
@simulated
async def test_a_node_with_a_stale_list_never_commits_a_push_to_the_wrong_repository(reused):
    async with with_web() as (cluster, client):
        hide_list(cluster, C)
        stale = Client(cluster, C)
        committed(await (client.rename(WEB, SITE) if reused else client.delete(WEB)))
        if reused:
            committed(await client.create(WEB))
        assert stale.lists.holder(WEB) == WEB
        assert (await stale.push(WEB, 2, 1)).kind is OutcomeKind.ABORTED
        with pytest.raises(ReadUnavailable):
            await stale.main(WEB)
        reveal_list(cluster)
        if not reused:
            committed(await client.undelete(WEB, SITE))
        await cluster.settle(10)
        assert await stale.main(SITE) == 1


@simulated
async def test_a_node_that_has_seen_only_the_deletion_does_not_call_a_reused_name_absent():
    async with with_web() as (cluster, client):
        stale = Client(cluster, C)
        reads = stale.service.reads

        async def overtaken(*arguments):
            del reads._read
            register = await reads._read(*arguments)
            committed(await client.delete(WEB))
            await until(lambda: stale.lists.holder(WEB) is None)
            hide_list(cluster, C)
            committed(await client.create(WEB))
            reveal_list(cluster)
            assert stale.lists.holder(WEB) is None
            return register

        reads._read = overtaken
        with pytest.raises(ReadUnavailable, match="now belongs to another repository"):
            await stale.main(WEB)
        assert await stale.main(WEB) == 0


@simulated
async def test_a_push_is_aborted_if_another_repository_has_taken_over_the_name():
    async with with_web() as (cluster, client):
        hide_list(cluster, C)
        stale = Client(cluster, C)
        newest = cluster[A].runtime.cluster.catalog
        committed(await client.rename(WEB, SITE))
        after_rename = newest.lists, newest.version, (), newest.index
        committed(await client.create(WEB))

        async def catch_up_partly(*arguments, **options):
            del stale.service.writes.submit
            cluster[C].runtime.cluster.catalog.advance(*after_rename)
            return await stale.service.writes.submit(*arguments, **options)

        stale.service.writes.submit = catch_up_partly
        assert (await stale.push(WEB, 2, 1)).kind is OutcomeKind.ABORTED
        assert await client.main(SITE) == 1


@simulated
async def test_a_push_is_checked_again_if_its_repository_is_renamed_meanwhile(monkeypatch):
    async with with_web() as (cluster, client):
        replica = await cluster[B].replica(parse(WEB))
        reasons = []
        submit = replica.submit

        async def overtaken(*arguments):
            if not reasons:
                committed(await client.rename(WEB, SITE))
            outcome = await submit(*arguments)
            reasons.append(outcome.reason)
            return outcome

        monkeypatch.setattr(replica, "submit", overtaken)
        committed(await Client(cluster, B).push(WEB, 2, 1))
        assert reasons == [Reason.RELABELED.sentence(), ""]
        assert await client.main(SITE) == 2


@simulated
async def test_moving_a_repository_to_the_trash_frees_its_name_and_keeps_its_data():
    async with with_web(access="tokens") as (cluster, client):
        deployer = await holder(cluster, WEB)
        eve = await account(cluster, "eve")
        first = committed(await client.delete(WEB, key="once"))
        with pytest.raises(RepositoryAbsent):
            await Client(cluster, C).main(WEB)
        assert (await client.push(WEB, 2, 1)).kind is OutcomeKind.REJECTED
        committed(await client.create(WEB))
        assert (await Client(cluster, B).delete(WEB, key="once")).txn == first.txn
        await client.service.edits.edit(OPERATOR, {WEB: {"grants": {"eve": "admin"}}})
        assert await eve.service.names.trash(eve.by, "", 10) == []
        with pytest.raises(AccessRefused):
            await eve.undelete(WEB, "eve/mine")
        with pytest.raises(NameTaken):
            await client.undelete(WEB)
        committed(await client.undelete(WEB, SITE))
        assert await deployer.main(SITE) == 1
        assert await client.main(WEB) == 0


@simulated
async def test_the_trash_is_emptied_when_its_retention_period_ends(monkeypatch):
    monkeypatch.setattr(naming, "DAY_MS", 10_000)
    async with with_web() as (cluster, client):
        committed(await client.delete(WEB))
        await cluster.settle(65)
        assert WEB in cluster[B].store.repositories
        await cluster.settle(65)
        assert not any(WEB in box.store.repositories for box in cluster.boxes.values())
        with pytest.raises(RepositoryAbsent, match="not in the trash"):
            await client.undelete(WEB)


@simulated
async def test_an_undelete_and_a_concurrent_purge_cannot_both_succeed():
    async with with_web() as (cluster, client):
        other = Client(cluster, B)
        committed(await client.delete(WEB))
        overtake(other, client.undelete(WEB))
        with pytest.raises(RepositoryAbsent):
            await other.service.names.purge(WEB, by=OPERATOR)
        assert await other.main(WEB) == 1
        committed(await client.delete(WEB))
        overtake(client, other.service.names.purge(WEB, by=OPERATOR))
        with pytest.raises(RepositoryAbsent):
            await client.undelete(WEB)


@simulated
async def test_a_delayed_deletion_does_not_delete_a_recreated_repository(monkeypatch):
    async with with_web() as (cluster, client):
        submit = client.service.writes.submit
        held = asyncio.Event()
        go = asyncio.Event()

        async def late(write):
            if write.kind is ChangeKind.DELETE:
                held.set()
                await go.wait()
            return await submit(write)

        monkeypatch.setattr(client.service.writes, "submit", late)
        deleting = asyncio.create_task(client.delete(WEB, permanent=True))
        await held.wait()
        other = Client(cluster, B)
        assert committed(await other.create(WEB)).position.version == 5
        committed(await other.push(WEB, 7))
        go.set()
        committed(await deleting)
        assert await other.main(WEB) == 7


@simulated
async def test_other_nodes_finish_a_rename_if_the_renaming_node_dies():
    async with with_web() as (cluster, client):
        cluster.network.rule = lambda sender, to, message: (
            None
            if sender == A and isinstance(message, Prepare) and message.repository == WEB
            else LATENCY_S
        )
        renaming = asyncio.create_task(client.rename(WEB, SITE))
        other = Client(cluster, B)
        await until(lambda: other.lists.get(WEB).pending)
        renaming.cancel()
        await cluster[A].crash()
        assert not (await cluster[B].replica(parse(WEB))).register.labeled
        await cluster.settle(20)
        assert not other.lists.get(WEB).pending
        assert [
            entry.change.kind.value for entry in await cluster[B].journal.history(WEB, 2, 10)
        ] == ["label"]


@simulated
async def test_a_fork_inherits_the_voters_of_its_parent():
    async with InProcessCluster((A, B, C, "node-4", "node-5"), replicas=3) as cluster:
        client = Client(cluster)
        sets = {committed(await client.create(f"acme/r{n}")).change.voters.nodes for n in range(6)}
        assert {len(each) for each in sets} == {3}
        assert any(A not in each for each in sets)
        assert [
            len(await client.service.inspector.history(parse(f"acme/r{n}"), 0, 9)) for n in range(6)
        ] == [1] * 6
        voter = Client(cluster, client.lists.get("acme/r0").nodes[0])
        committed(await voter.push("acme/r0", 1))
        committed(await client.rename("acme/r0", SITE))
        committed(
            (
                await voter.service.forks.fork(
                    parse(SITE), parse("acme/r0"), by=OPERATOR, key=None, reuse_name=True
                )
            ).outcome
        )
        fork = voter.lists.get(voter.lists.id_of("acme/r0"))
        assert fork.nodes == voter.lists.get("acme/r0").nodes
        assert fork.placed_by == "acme/r0"
        assert await voter.main("acme/r0") == 1


@simulated
async def test_a_hook_keeps_reporting_events_after_its_repository_is_renamed():
    async with with_web(access="tokens", hook_targets=[TARGET]) as (cluster, client):
        await client.service.hooks.add(OPERATOR, "ci", TARGET, [WEB])
        for step in (
            client.rename(WEB, SITE),
            client.delete(SITE),
            client.undelete(WEB),
            client.push(SITE, 2, 1),
        ):
            committed(await step)
            await cluster.settle(3)
        fields = "repository", "id", "previous", "exists", "created", "pushes"
        assert [tuple(map(event.get, fields)) for event in cluster.receiver.events] == [
            (SITE, WEB, WEB, True, True, 0),
            (SITE, WEB, None, False, False, 0),
            (SITE, WEB, SITE, True, True, 0),
            (SITE, WEB, None, True, False, 1),
        ]


@simulated
async def test_updating_the_repository_list_does_not_scan_large_tables(monkeypatch):
    async with with_web(access="tokens") as (cluster, client):
        listing = client.lists.get(WEB)
        (blob,) = naming.listed(client.lists, WEB, listing).values()
        many = {naming.entry_tag(f"idle/r{n}"): blob for n in range(SMALL_MAX + 1)}
        await client.service.names.transitions.change("test", lambda _: many)
        await cluster.settle(3)
        walked = []
        whole = Table._flattened
        monkeypatch.setattr(
            Table, "_flattened", lambda table: walked.append(table.count) or whole(table)
        )
        for box in cluster.boxes.values():
            # The fake disk rewrites all refs.
            monkeypatch.setattr(box.store, "_show", lambda *_: None)
        committed(await client.create("acme/new"))
        committed(await client.rename(WEB, SITE))
        assert max(walked) < SMALL_MAX < len(client.lists.entries)
