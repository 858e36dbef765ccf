"""When a node builds, replaces and drops bundles.
``tests/cluster/clients/test_bundles.py`` tests them with git and a cache."""

import os

import pytest
from structlog.testing import capture_logs

from node.common.ports.errors import StorageError
from node.records.access.rules import Credential
from node.service.read import bundles
from tests.support.in_process.repacked import push
from tests.support.in_process.runtime import A, InProcessCluster, chunks_of
from tests.support.values.git import MAIN, NAME, history
from tests.support.waiting import until


async def filled(cluster):
    await cluster.create()
    things = history(1, os.urandom(20_000))
    await push(cluster, A, MAIN, None, things)
    return cluster[A].service.bundles, things[-1]


async def test_a_bundle_is_built_when_a_repository_is_cloned_for_the_second_time(tmp_path):
    async with InProcessCluster((A,), disks=tmp_path) as cluster:
        cache, tip = await filled(cluster)
        assert await cache.for_clone(NAME.key) is None
        first = await cache.for_clone(NAME.key)
        assert first.refs == {MAIN: tip.oid}
        little = history(1, b"little", tip)
        await push(cluster, A, MAIN, tip, little)
        assert await cache.for_clone(NAME.key) is first
        much = history(1, os.urandom(5000), little[-1])
        await push(cluster, A, MAIN, little[-1], much)
        with capture_logs() as lines:
            assert await cache.for_clone(NAME.key) is first, "nobody waits for a replacement"
            await until(lambda: any(line["event"] == "bundle made" for line in lines))
        assert (await cache.for_clone(NAME.key)).refs == {MAIN: much[-1].oid}
        assert await cache.find(NAME.key, first.sha256) is first


async def test_an_oversized_bundle_is_not_rebuilt_for_each_clone(tmp_path):
    async with InProcessCluster((A,), disks=tmp_path, bundles_bytes_max=10_000) as cluster:
        cache, _ = await filled(cluster)
        with capture_logs() as lines:
            assert [await cache.for_clone(NAME.key) for _ in range(4)] == [None] * 4
        assert [line["event"] for line in lines].count("bundle not made") == 1


async def test_a_sweep_stops_bundle_downloads_and_frees_their_disk_space(tmp_path, monkeypatch):
    monkeypatch.setattr(bundles, "CHECK_S", 0.02)
    monkeypatch.setattr("node.common.net.bulk.piece_size.BYTES_MIN", 15_000)
    async with InProcessCluster((A,), disks=tmp_path) as cluster:
        cache, _ = await filled(cluster)
        await cache.for_clone(NAME.key)
        bundle = await cache.for_clone(NAME.key)
        reading = bundle.read(0, bundle.size_bytes)
        assert len(await anext(reading)) == 15_000
        with capture_logs() as lines:
            await cluster[A].service.writes.start_gc(NAME, by=Credential(), now=True)
            await until(lambda: any(line["event"] == "bundle withdrawn" for line in lines))
        with pytest.raises(StorageError, match="withdrawn"):
            await anext(reading)
        assert bundle._spool._file is None
        assert await cache.for_clone(NAME.key) is None, "the next one is built after a pause"


async def test_a_damaged_bundle_serves_no_range_and_is_withdrawn(tmp_path):
    async with InProcessCluster((A,), disks=tmp_path) as cluster:
        cache, _ = await filled(cluster)
        await cache.for_clone(NAME.key)
        bundle = await cache.for_clone(NAME.key)
        assert (await chunks_of(bundle.read_verified(2))).startswith(b"v2 git bundle")
        os.pwrite(bundle._spool._file.fileno(), b"damaged!", 1000)
        with pytest.raises(StorageError, match="damaged"):
            await chunks_of(bundle.read_verified(2))
        assert await cache.find(NAME.key, bundle.sha256) is None
