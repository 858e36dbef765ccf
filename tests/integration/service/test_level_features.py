"""A cluster at level 1 refuses names and refs that need level 2. It neither stores them nor sends
them to peers."""

import pytest

from node.access.hooks.hooks import Hook
from node.access.records import check_level, name_of, tag_of
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.features import Feature
from node.protocol.levels import HIGHEST
from node.protocol.model.names import NameRefused, RepositoryName, check_writable_ref
from tests.support.in_process.levels import at_level_1
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import NAME, OPERATOR, A, B, InProcessCluster, simulated
from tests.support.in_process.site import site

ADVICE = "gitquorum upgrade finalize"


@pytest.mark.parametrize("text", ["acme/.github", "acme/_infra"])
@simulated
async def test_repository_names_with_a_leading_dot_or_underscore_need_cluster_level_2(text):
    name = RepositoryName.parse(text)
    async with at_level_1() as cluster:
        for attempt in (cluster.create, cluster.delete, cluster.read):
            with pytest.raises(NameRefused, match=ADVICE):
                await attempt(A, name)
        assert text not in repr(cluster.network.log)
        await cluster[A].service.upgrade.finalize(3)
        await cluster.create(A, name)
        assert (await cluster.read(B, name)).name == text


@simulated
async def test_a_name_of_more_than_64_characters_needs_cluster_level_8(monkeypatch):
    long = f"acme/{'x' * 100}"
    async with InProcessCluster(trash_days=7) as cluster:
        client = Client(cluster)
        committed(await client.create("acme/web"))
        with monkeypatch.context() as earlier:
            earlier.setattr(Feature.LONG_NAMES, "level", HIGHEST + 1)
            with pytest.raises(NameRefused, match=ADVICE):
                await client.create(long)
            with pytest.raises(NameRefused, match=ADVICE):
                await client.rename("acme/web", long)
        assert long not in repr(cluster.network.log)

        committed(await client.create(long))
        committed(await client.delete(long))
        committed(await client.rename("acme/web", long))
        assert (await client.resolve(long)).key == "acme/web"


@simulated
async def test_refs_in_nonstandard_namespaces_need_cluster_level_2():
    async with at_level_1() as cluster:
        await cluster.create()
        assert (
            ADVICE in dict((await cluster.push(A, 1, ref="refs/bugs/1")).rejections)["refs/bugs/1"]
        )
        assert "refs/bugs/" not in repr(cluster.network.log)
        await cluster[A].service.upgrade.finalize(3)
        await cluster.push(A, 1, ref="refs/bugs/1")
        assert list((await cluster.read(B)).refs) == ["refs/bugs/1"]


@simulated
async def test_new_kinds_of_access_records_need_level_2():
    patch = {NAME.key: {"protect": {"refs/meta/*": {"push": ["admin"]}}}}
    async with at_level_1(access="tokens") as cluster:
        service = cluster[A].service
        await service.names.create(NAME, by=OPERATOR, head=None, key=None)
        with pytest.raises(NameRefused, match=ADVICE):
            await service.edits.edit(OPERATOR, patch)
        await service.upgrade.finalize(3)
        assert (await service.edits.edit(OPERATOR, patch)).kind is OutcomeKind.COMMITTED
    with pytest.raises(NameRefused, match=ADVICE):
        check_level(Hook("https://ci.example.org", ("acme/*", "acme/.github"), "ada", 0), 1)


def test_a_repository_name_with_a_leading_dot_maps_to_a_valid_tag_name():
    assert name_of(check_writable_ref(tag_of("acme/.github"))) == "acme/.github"


async def test_rights_apply_regardless_of_the_case_of_the_repository_name(tmp_path):
    async with site(tmp_path) as here:
        _, bob, eve = [await here.account(name) for name in ("ada", "bob", "eve")]
        await here.create("ada/.GitHub", {"a": "1"}, grants={"bob": "read"})
        moved = await bob.get("/ADA/.github/raw/main:a")
        assert (await bob.get(moved.headers["location"])).body == b"1"
        assert (await eve.get("/ADA/.github/raw/main:a")).status == 404
        for path in ("/repos/ADA/.github", "/ADA/.github.git/info/refs?service=git-upload-pack"):
            assert [
                (await each.get(path, Authorization=f"Bearer {each.token}")).status
                for each in (bob, eve)
            ] == [200, 404]
