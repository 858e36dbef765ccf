"""A draft's assets are as private as the draft, and a release without its tag counts as a draft."""

import asyncio
import json
from unittest.mock import Mock

import pytest

from node.common.ports.errors import DiskFull
from node.protocol.model.names import RepositoryName
from node.service.metadata.commits import pointer_to
from node.service.records.access_edits import TokenRequest
from tests.support.asgi import ask
from tests.support.github import WEB, Api, file, validate
from tests.support.in_process.outposts import world
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.secrets_by_id import downloads, release
from tests.support.values.lfs import file_of

pytestmark = pytest.mark.usefixtures("unpaced_queries")

BUILD = b"an unreleased build"


@pytest.fixture
async def here(tmp_path):
    async with site(tmp_path) as made:
        made.ada = await made.account("ada")
        made.eve = await made.account("eve")
        await made.edit({"acme": {"kind": "group", "members": {"ada": "admin", "eve": "read"}}})
        made.tip = await made.create(WEB, {"NEWS": "1"}, public=True)
        made.writer = Api(made, token=made.ada.token)
        made.reader = Api(made, token=made.eve.token)
        yield made


async def batch(api, content, operation="download", repository=WEB):
    """Returns the action that git-lfs is given for this file, if any."""
    objects = [{"oid": file_of(content).sha256, "size": len(content)}]
    body = json.dumps({"operation": operation, "objects": objects}).encode()
    headers = {**api.headers, "Content-Type": "application/vnd.git-lfs+json"}
    answer = await ask(api.app, "POST", f"/{repository}.git/info/lfs/objects/batch", body, headers)
    return answer.json["objects"][0].get("actions", {}).get(operation)


async def lfs_gets(api, content):
    """Whether git-lfs would get the file."""
    action = await batch(api, content)
    if action is None:
        return False
    path = f"/{WEB}.git/info/lfs/objects/{file_of(content).sha256}"
    return (await ask(api.app, "GET", path, headers=action.get("header", {}))).body == content


async def test_only_those_who_see_a_draft_get_its_asset_by_the_checksum(here):
    draft = await release(here.writer, "v1", BUILD, draft=True)
    wish = TokenRequest("ada", "reads", "read", None, False)
    reads = Api(here, token=(await here.service.edits.create_token(OPERATOR, wish)).secret)
    others = here.reader, reads, Api(here)
    assert await lfs_gets(here.writer, BUILD)
    for client in others:
        assert not await downloads(client, BUILD)
        assert await batch(client, BUILD) is None

    await here.writer("PATCH", draft, {"draft": False})
    for client in others:
        assert await lfs_gets(client, BUILD)


@pytest.mark.parametrize("removed", ["draft", "asset"])
async def test_the_removed_asset_of_a_draft_stays_private(here, removed):
    draft = await release(here.writer, "v1", BUILD, draft=True)
    (asset,) = await here.writer.get(f"{draft}/assets")
    path = draft if removed == "draft" else f"releases/assets/{asset['id']}"
    await here.writer("DELETE", path, status=204)
    await here.writer("DELETE", await release(here.writer, "v2", b"another", draft=True))
    here.service.metadata.loader._cache.clear()
    assert not await downloads(here.reader, BUILD)
    assert len(await here.writer.get("releases")) == (removed == "asset")

    await release(here.writer, "v3", BUILD, draft=False)
    assert await downloads(here.reader, BUILD)


async def upload(api, draft, content, name="new.bin", status=201, query=""):
    path = f"/api/uploads/repos/{WEB}/{draft}/assets?name={name}{query}"
    await api("POST", path, content, status)


async def test_an_asset_is_private_before_its_record_is_written_and_if_that_fails(
    here, monkeypatch
):
    draft = await release(here.writer, "v1", b"another", draft=True)
    store = here.service.files.upload
    seen = []

    async def store_and_lose_the_draft(*arguments, **options):
        outcome = await store(*arguments, **options)
        seen.append(await downloads(here.reader, BUILD))
        await here.writer("DELETE", draft, status=204)
        return outcome

    monkeypatch.setattr(here.service.files, "upload", store_and_lose_the_draft)
    await upload(here.writer, draft, BUILD, status=404)
    assert seen == [False]
    assert await downloads(here.writer, BUILD)
    assert not await downloads(here.reader, BUILD)


async def test_parallel_uploads_keep_each_others_assets_private(here, monkeypatch):
    draft = await release(here.writer, "v1", b"another", draft=True)
    store = here.service.files.upload
    both = asyncio.Barrier(2)
    seen = []

    async def store_together(register, stored, *arguments, **options):
        await both.wait()
        outcome = await store(register, stored, *arguments, **options)
        content = b"one" if stored == file_of(b"one") else b"two"
        seen.append(await downloads(here.reader, content))
        return outcome

    monkeypatch.setattr(here.service.files, "upload", store_together)
    await asyncio.gather(*(upload(here.writer, draft, it.encode(), it) for it in ("one", "two")))
    assert seen == [False, False]


async def test_an_upload_can_be_repeated_if_its_file_was_not_stored(here, monkeypatch):
    draft = await release(here.writer, "v1", b"another", draft=True)
    with monkeypatch.context() as patch:
        patch.setattr(here.service.files, "upload", Mock(side_effect=DiskFull("disk full")))
        for _ in range(3):
            await upload(here.writer, draft, BUILD, status=507)
    await upload(here.writer, draft, BUILD)
    assert not await downloads(here.reader, BUILD)


async def test_an_asset_that_differs_from_its_digest_is_not_stored(here):
    draft = await release(here.writer, "v1", b"another", draft=True)
    await upload(here.writer, draft, BUILD, status=422, query=f"&digest=sha256:{'0' * 64}")
    assert not await downloads(here.writer, BUILD)


async def test_a_commit_that_points_to_the_same_file_publishes_it(here):
    await release(here.writer, "v1", BUILD, draft=True)
    await here.writer("PUT", "contents/app.bin", file(pointer_to(file_of(BUILD)).decode()))
    assert await lfs_gets(here.reader, BUILD)


async def test_a_fork_neither_serves_nor_adopts_the_asset_of_its_parents_draft(here):
    await release(here.writer, "v1", BUILD, draft=True)
    fork = "eve/web"
    names = map(RepositoryName.parse, (WEB, fork))
    await here.service.forks.fork(*names, by=OPERATOR, key=None)
    assert await batch(here.reader, BUILD, "upload", fork), "the fork must ask for the content"
    pointer = pointer_to(file_of(BUILD))
    await here.reader(
        "POST",
        f"/repos/{fork}/commits",
        {"message": "Point", "files": [{"path": "app.bin", "content": pointer.decode()}]},
        422,
    )
    assert not await downloads(here.reader, BUILD, fork)


@pytest.mark.long
async def test_an_outpost_leaves_the_decision_about_an_asset_to_home(tmp_path):
    async with world(tmp_path) as regions:
        await regions.site.edit({WEB: {"public": True}})
        writer = Api(regions.site, token=regions.tokens["bob"])
        await release(writer, "v1", b"released", draft=False)
        await release(writer, "v2", BUILD, draft=True)
        await regions.add_outpost()
        await regions.equal("eu")
        await regions.wait_for(lambda: len(regions.register("eu").files) == 2)
        for node in regions.nodes("eu"):
            guest = Api(regions.site, node)
            assert not await downloads(guest, BUILD)
            assert not await lfs_gets(guest, BUILD)
            assert await lfs_gets(guest, b"released")


async def test_a_release_without_its_tag_is_not_offered_and_returns_with_it(here):
    await release(here.writer, "v1", b"one", draft=False)
    second = await release(here.writer, "v2", b"two", draft=False)
    published = await here.reader.get(second)
    await here.writer("DELETE", "git/refs/tags/v2", status=204)

    asset = f"releases/assets/{published['assets'][0]['id']}"
    for path in (second, f"{second}/assets", asset, "releases/tags/v2"):
        await here.reader("GET", path, status=404)
    assert [each["tag_name"] for each in await here.reader.get("releases")] == ["v1"]
    query = '{repository(owner: "acme", name: "web") {release(tagName: "v2") {id}}}'
    answer = await here.reader("POST", "/api/graphql", {"query": query})
    assert answer.json["data"]["repository"]["release"] is None
    assert "v2" not in await here.eve.reads(f"/{WEB}/releases")
    assert not await downloads(here.reader, b"two")
    for visitor in (here.ada, here.eve):
        assert (await visitor.get(f"/{WEB}/releases/latest/download/app.bin")).body == b"one"
        assert (await visitor.get(f"/{WEB}/releases/download/v2/app.bin")).status == 404

    edited = (await here.writer("PATCH", second, {"tag_name": "v2", "body": "Withdrawn"})).json
    validate("Release", edited)
    assert edited["draft"]
    assert edited["tag_missing"]
    assert "v2 draft until its tag is pushed" in await here.ada.reads(f"/{WEB}/releases")

    await here.writer.create("refs", ref="refs/tags/v2", sha=here.tip)
    latest = await here.reader.get("releases/latest")
    assert latest["id"] == published["id"]
    assert latest["published_at"] == published["published_at"]
    assert await downloads(here.reader, b"two")


async def test_a_release_without_its_tag_can_be_published_again_replaced_or_retagged(here):
    async def without_tag(tag):
        path = await release(here.writer, tag, tag.encode(), draft=False)
        await here.writer("DELETE", f"git/refs/tags/{tag}", status=204)
        return path

    await here.writer("PATCH", await without_tag("again"), {"draft": False})
    await here.reader("GET", "releases/tags/again")

    old = await without_tag("nightly")
    await release(here.writer, "nightly", b"newer", draft=False)
    assert (await here.eve.get(f"/{WEB}/releases/download/nightly/app.bin")).body == b"newer"
    assert (await here.writer.get(old))["draft"]

    await here.writer("PATCH", await without_tag("typo"), {"tag_name": "fixed"})
    await here.reader("GET", "releases/tags/fixed", status=404)
