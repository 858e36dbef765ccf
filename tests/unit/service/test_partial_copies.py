"""Tests webhooks, quotas, the backup list and the bucket sweep when each repository is stored on
three of six nodes."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from node.cli.backup.folder.backup_set import BackupSet, FeedRecords
from node.cli.backup.save.feeds import Feeds
from node.cluster.peers.locator import Locator
from node.common.ports.errors import QuotaExceeded, ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.lfs import LfsUpdate
from node.protocol.model.register import preferred
from node.records.catalog.node_edits import NodeChangeRefused
from node.service.cluster.nodes import PlacementUpdate
from node.service.lfs import in_bucket
from node.service.repositories.snapshot_reports import FeedsWanted
from node.service.write.request import WriteRequest, always
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.partial_copies import Placed
from tests.support.in_process.runtime import A, B, simulated
from tests.support.values.lfs import file_of
from tests.unit.service.delivery.hook_cluster import ADA, BOB, URL


@pytest.mark.slow
@simulated
async def test_each_push_is_reported_once_while_all_voters_are_replaced():
    async with Placed() as cluster:
        names = [f"bob/r{number}" for number in range(4)]
        await cluster.make(*names)
        await cluster[A].service.hooks.add(BOB, "ci", URL, ["bob/*"])
        for name in names:
            await cluster.branch(name, "one")
        assert sorted(await cluster.told("repository")) == [(name,) for name in names]

        old = await cluster.voters("bob/r0")
        cluster.receiver.status = lambda posted: 503
        await cluster.branch("bob/r0", "two")
        await cluster.settle(2)
        (state,) = await cluster[await cluster.outsider("bob/r0")].service.hooks.states(BOB)
        assert state.waiting == 1
        assert state.problem == "the receiver answered 503"
        for node in old.nodes:
            await cluster.drain(node)
        await cluster.rebalanced()
        new = await cluster.voters("bob/r0")
        assert set(old.nodes).isdisjoint(new.nodes)
        await cluster[preferred("bob/r0", new, new.nodes)].crash()
        await cluster.settle(5)
        cluster.receiver.status = lambda posted: 200
        assert await cluster.told("repository", "from", "pushes") == [("bob/r0", 2, 1)]
        assert not any(box.runtime.hooks.oldest_s() for box in cluster.boxes.values() if box.up)


@simulated
async def test_a_hook_follows_a_repository_through_renames_and_the_trash():
    fields = "repository", "previous", "exists", "created", "refs_left_out"
    async with Placed(4) as cluster:
        await cluster.make("ada/web")
        await cluster.branch("ada/web", "main")
        await cluster[A].service.hooks.add(ADA, "ci", URL, ["bob/*"])
        await cluster.rename("ada/web", "bob/Site")
        assert await cluster.told("id", *fields) == [
            ("ada/web", "bob/Site", "ada/web", True, True, 1)
        ]
        await cluster.trash("bob/site")
        assert await cluster.told(*fields) == [("bob/Site", None, False, False, 0)]
        await cluster[A].service.names.undelete("ada/web", None, by=ADA)
        assert await cluster.told(*fields) == [("bob/Site", "bob/Site", True, True, 1)]
        await cluster.trash("bob/site")
        assert await cluster.told("exists") == [(False,)]
        await cluster[A].service.names.purge("ada/web", by=ADA)
        await cluster.make("bob/leaves")
        await cluster.rename("bob/leaves", "ada/left")
        await cluster.branch("ada/left", "main")
        assert await cluster.told(*fields) == []


@pytest.mark.slow
@simulated
async def test_a_quota_counts_all_repositories_of_an_owner_even_those_in_the_trash(monkeypatch):
    monkeypatch.setattr("node.service.write.quotas.PAGE", 1)
    async with Placed() as cluster:
        names = [f"bob/r{number}" for number in range(4)]
        await cluster.make(*names, "ada/web")
        await cluster[A].service.edits.edit(ADA, {"bob": {"quota_bytes": 49_000}})
        for name in (*names, "ada/web"):
            await cluster.branch(name, "main", 10_000)
        await cluster.settle(2)
        assert not set.intersection(*[set((await cluster.voters(name)).nodes) for name in names])
        assert {
            (await box.service.quotas.usage("bob")).used_bytes // 10_000
            for box in cluster.boxes.values()
        } == {4}
        await cluster.trash("bob/r0")
        await cluster.rename("bob/r1", "bob/renamed")
        assert "bob uses" in (await cluster.branch("bob/renamed", "more", 10_000)).reason
        with pytest.raises(QuotaExceeded):
            await cluster.rename("ada/web", "bob/web")
        await cluster[A].service.names.purge("bob/r0", by=ADA)
        await cluster.settle(2)
        await cluster.rename("ada/web", "bob/web")
        assert "bob uses" in (await cluster.branch("bob/web", "more", 10_000)).reason
        await cluster[A].service.edits.edit(ADA, {"bob/r2": {"quota_bytes": 25_000}})
        await cluster.rename("bob/r2", "ada/r2")
        assert (await cluster.branch("ada/r2", "more", 10_000)).kind is OutcomeKind.COMMITTED
        assert "ada/r2 uses" in (await cluster.branch("ada/r2", "most", 10_000)).reason


@pytest.mark.slow
@simulated
async def test_a_push_is_refused_while_the_usage_under_its_quota_is_unknown():
    async with Placed() as cluster:
        await cluster.make("bob/large")
        await cluster[A].service.edits.edit(ADA, {"bob": {"quota_bytes": 15_000}})
        await cluster.branch("bob/large", "main", 10_000)
        voters = set((await cluster.voters("bob/large")).nodes)
        node = await cluster.outsider("bob/large")
        quotas = cluster[node].service.quotas
        await cluster.settle(2)
        await quotas.check("bob/small", 1000)

        cluster.network.cut |= {frozenset((node, voter)) for voter in voters}
        await cluster.settle(3)
        with pytest.raises(ReadUnavailable, match=r"usage is unknown.*quota set OWNER none"):
            await quotas.check("bob/small", 10_000)
        await quotas.check("ada/web", 10_000)


@pytest.mark.long
@simulated
async def test_the_backup_list_is_complete_despite_concurrent_creations(monkeypatch):
    monkeypatch.setattr("node.service.repositories.snapshots.SUMMARY_PAGE", 3)
    async with Placed() as cluster:
        names = {f"bob/r{number}" for number in range(6)}
        await cluster.make(*sorted(names))
        await cluster.rename("bob/r1", "bob/r3a")
        assert not names <= {
            each.repository for each in await cluster[A].journal.repositories("", 100)
        }
        found = set()
        page = None
        while page is None or len(page.summaries) == 3:
            page = await cluster[A].service.snapshots.known(page.sequence if page else 0)
            found |= {each.repository for each in page.summaries}
            await cluster.make(f"ada/new{page.sequence}")
        assert found == names | {"gitquorum/access"}


@pytest.mark.slow
@simulated
async def test_the_bucket_sweep_keeps_a_file_that_moves_between_repositories(monkeypatch):
    """Just before the sweep queries a node, the file moves to a repository stored only on other
    nodes."""
    file, garbage = (replace(file_of(b"logo"), upload=upload) for upload in ("tx-1", "tx-2"))

    async def older(prefix, before_ms):
        for each in (file, garbage):
            yield each

    async with Placed(4) as cluster:
        names = (f"bob/r{number}" for number in range(999))
        holder = []
        answers = []
        named = in_bucket.named

        async def evade(node):
            name = next(each for each in names if node not in cluster[A].runtime.nodes.place(each))
            await cluster.make(name)
            service, found = await cluster.at(name)
            request = Request(
                cluster[A].runtime.env.entropy.txn_id(), "ada", A, 1, lfs=LfsUpdate(adds=(file,))
            )
            assert (
                await service.writes.submit(WriteRequest(ChangeKind.UPLOAD, found, request, always))
            ).kind is OutcomeKind.COMMITTED
            for previous in holder:
                await cluster.trash(previous)
                await service.names.purge(previous, by=ADA)
            holder[:] = [name]
            await asyncio.sleep(1.5)

        async def evaded(config, *others):
            if len(answers) < 8:
                await evade(config.me)
            answers.append(await named(config, *others))
            return answers[-1]

        monkeypatch.setattr(in_bucket, "named", evaded)
        runtime = cluster[A].runtime
        sweep = (
            runtime.env,
            runtime.storage,
            runtime.cluster,
            SimpleNamespace(older=older),
            file.sha256[:2],
        )
        assert await in_bucket.unneeded(*sweep) == [garbage]
        assert not any(page.named for page in answers[:8])

        with (  # noqa: PT012
            monkeypatch.context() as patch,
            pytest.raises(ReadUnavailable, match="still restoring"),
        ):
            patch.setattr("node.cluster.peers.fencing.Fence.restoring", 1)
            await in_bucket.unneeded(*sweep)


@pytest.mark.slow
@simulated
async def test_a_large_owners_usage_costs_only_the_repositories_that_have_changed(monkeypatch):
    async def counted(self, repositories, **options):
        asked.extend(repositories if options.get("sizes") else ())
        return await find_all(self, repositories, **options)

    async def costs():
        """Compares the remembered usage with a count of everything on another node."""
        await cluster.settle(2)
        asked.clear()
        used_bytes = (await quotas.usage("bob")).used_bytes
        cost = set(asked)
        assert used_bytes == await cluster[B].service.quotas._count_all(["bob"], exact=True)
        return cost

    asked = []
    find_all = Locator.find_all
    monkeypatch.setattr(Locator, "find_all", counted)
    monkeypatch.setattr("node.service.write.quotas.PAGE", 2)
    async with Placed() as cluster:
        names = [f"bob/r{number}" for number in range(6)]
        await cluster.make(*names, "ada/web")
        for name in (*names, "ada/web"):
            await cluster.branch(name, "main", 10_000)
        quotas = cluster[A].service.quotas
        assert await costs() == set(names)
        assert await costs() == set()

        await cluster.branch("bob/r0", "more", 3000)
        await cluster.branch("ada/web", "more", 3000)
        assert await costs() == {"bob/r0"}
        await cluster.rename("ada/web", "bob/web")
        await cluster.rename("bob/r1", "ada/r1")
        assert await costs() == {"ada/web"}
        await cluster.trash("bob/r2")
        assert await costs() == {"bob/r2"}
        await cluster[A].service.names.purge("bob/r2", by=ADA)
        await cluster.make("bob/new")
        assert await costs() == {"bob/new"}

        elsewhere = [set((await cluster.voters(name)).nodes) for name in names[3:]]
        voters = next(each for each in elsewhere if A not in each)
        cluster.network.cut |= {frozenset((A, voter)) for voter in voters}
        await cluster.settle(3)
        with pytest.raises(ReadUnavailable, match="usage is unknown"):
            await quotas.count("bob", exact=True)


@simulated
async def test_a_count_with_an_outdated_list_is_not_remembered(monkeypatch):
    monkeypatch.setattr("node.service.write.quotas.PAGE", 2)
    async with Placed() as cluster:
        await cluster.make(*(f"bob/r{number}" for number in range(3)), "ada/web")
        await cluster.branch("ada/web", "main", 10_000)
        await cluster.settle(2)
        late = max(set(cluster.nodes) - set((await cluster.voters("ada/web")).nodes))
        cluster.network.cut |= {frozenset((late, node)) for node in cluster.nodes}
        await cluster.rename("ada/web", "bob/web")
        cluster.network.cut.clear()
        assert cluster[late].runtime.cluster.catalog.name_of("ada/web") == "ada/web"

        quotas = cluster[late].service.quotas
        await quotas.count("bob")
        await cluster.settle(2)
        assert (await quotas.usage("bob")).used_bytes >= 10_000


@pytest.mark.slow
@simulated
async def test_the_old_size_from_a_lagging_voter_is_forgotten_when_that_voter_fails(monkeypatch):
    """The voter that is asked first still reports the size from before the push."""
    monkeypatch.setattr("node.service.write.quotas.PAGE", 2)
    async with Placed() as cluster:
        await cluster.make(*(f"bob/r{number}" for number in range(3)))
        await cluster.settle(2)
        voters = (await cluster.voters("bob/r0")).nodes
        asking = await cluster.outsider("bob/r0")
        quotas = cluster[asking].service.quotas
        assert await quotas.count("bob") == 0
        assert (await cluster.branch("bob/r0", "main", 10_000)).kind is OutcomeKind.COMMITTED
        await cluster.settle(2)

        lagging = cluster[asking].runtime.cluster.locator.first("bob/r0", voters)
        monkeypatch.setattr(
            cluster[lagging].journal, "sizes", AsyncMock(return_value={"bob/r0": 0})
        )
        assert await quotas.count("bob") == 0
        await cluster[lagging].crash()
        await cluster.settle(5)
        assert await quotas.count("bob", exact=True) >= 10_000


@pytest.mark.slow
@simulated
async def test_a_backup_distrusts_the_feeds_if_replicas_were_added_while_a_node_is_down(tmp_path):
    async def read(before):
        pages = await cluster[A].service.feeds.pages(FeedsWanted(before.cursors, set(), set()))
        feeds = Feeds(SimpleNamespace(feeds=lambda _: pages), folder, before, Recorder())
        feeds.read()
        return feeds

    async def set_replicas(count):
        await cluster[A].service.nodes.set_placement("operator", PlacementUpdate(replicas=count))
        await cluster.settle(5)

    folder = BackupSet(tmp_path)
    async with Placed(4) as cluster:
        await set_replicas(1)
        names = (f"bob/r{number}" for number in range(99))
        name = next(each for each in names if A not in cluster[A].runtime.nodes.place(each))
        await cluster.make(name)
        (only,) = (await cluster.voters(name)).nodes
        await cluster.rebalanced()
        first = (await read(FeedRecords())).written()
        assert (await read(first)).is_whole
        assert (await cluster.branch(name, "main")).kind is OutcomeKind.COMMITTED
        await cluster.settle(2)
        await cluster[only].crash()
        await set_replicas(3)

        second = await read(first)
        assert name not in second.named()
        assert not second.is_whole
        assert not (await read(second.written())).is_whole

        await cluster.drain(only)
        with pytest.raises(NodeChangeRefused, match=f"too few voters of {name}|still votes on"):
            await cluster[A].service.nodes.remove("operator", only)
